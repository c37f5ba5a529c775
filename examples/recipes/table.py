"""Builds a table from a compacted stream."""

import tercet

table = {}
for record in tercet.Client().stream("prices").read():
    table[record.key] = record.value
    if record.is_tombstone:
        del table[record.key]
    print(record.seq, end=" ")
print(table)
