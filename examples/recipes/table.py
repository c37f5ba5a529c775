"""Builds a table from a compacted stream."""

import tercet

table = {}
records = tercet.Client().stream("prices").read()
for record in records:
    table[record.key] = record.value
    if record.is_tombstone:
        del table[record.key]
    print(record.seq, end=" ")
if records.has_missed_tombstones:
    raise SystemExit("a deletion may be missing: read again")
print(table)
