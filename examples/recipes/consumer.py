"""Handles each order at least once. With --follow, it waits for new ones."""

import sys
import time
from contextlib import suppress

import tercet


def send_mail(item: str) -> None:  # Your work.
    if item == "unicorn":
        raise OSError("no such address")
    print("mail for", item, flush=True)


def handle(order: tercet.Record, attempts: int = 3) -> str:
    """Returns why the last attempt has failed, or nothing after a success."""
    for attempt in range(attempts):
        time.sleep(0.2 * attempt)
        try:
            send_mail(order.value.decode())
            return ""
        except (OSError, ValueError) as error:
            why = repr(error)
    print(f"gave up on order {order.seq}: {why}", flush=True)
    return why


client = tercet.Client()
mailer = client.stream("orders").consumer("mailer")
for order in mailer.records(wait=None if "--follow" in sys.argv else 0):
    with suppress(tercet.Conflict):  # Another instance was faster.
        if why := handle(order):
            headers = [*order.headers, ("seq", str(order.seq)), ("error", why)]
            letter = tercet.NewRecord(order.value, order.key, headers)
            mailer.commit_with(client.atomic().append("orders.dead", letter), order)
        else:
            mailer.commit(order)
