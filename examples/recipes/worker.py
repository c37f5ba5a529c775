"""Appends exactly one invoice for each order. With --follow, it waits for new orders."""

import sys

import tercet

client = tercet.Client()
for job in client.queue("billing").jobs(wait=None if "--follow" in sys.argv else 1):
    with job:
        if job.value.isalpha():
            job.accept_with(client.atomic().append("invoices", b"invoice for " + job.value))
        else:
            job.reject()
