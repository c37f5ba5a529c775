"""Handles each order at least once. With --follow, it waits for new ones."""

import sys
from contextlib import suppress

import tercet

mailer = tercet.Client().stream("orders").consumer("mailer")
while orders := mailer.next_page(100, wait=None if "--follow" in sys.argv else 0):
    for order in orders:
        print("mail for", order.value.decode(), flush=True)  # Your work.
    with suppress(tercet.Conflict):  # Another instance was faster.
        mailer.commit()
