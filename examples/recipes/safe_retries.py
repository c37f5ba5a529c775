"""Appends each line of standard input once. Its first word is the idempotency key."""

import sys

import tercet

payments = tercet.Client(timeout=60).stream("payments")
for line in sys.stdin:
    if words := line.split():
        try:
            done = payments.append(line.strip(), idempotency_key=words[0])
        except tercet.Error as error:
            sys.exit(f"{words[0]} failed: {error.reason} ({error.outcome})")
        print(words[0], "is record", done.first_seq, flush=True)
