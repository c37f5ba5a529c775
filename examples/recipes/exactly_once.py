"""Appends exactly one invoice for each order. With --follow, it waits for new orders."""

import sys
from contextlib import suppress

import tercet

client = tercet.Client()
billing = client.topic("orders").consumer("billing")
while orders := billing.next_page(100, wait=None if "--follow" in sys.argv else 0):
    invoices = [b"invoice for " + order.value for order in orders]
    with suppress(tercet.Conflict):  # Another instance was faster.
        billing.commit_with(client.atomic().append("invoices", invoices))
