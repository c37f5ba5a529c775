"""A web service that takes orders, and bills each once. Run it with `uvicorn service:app`."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import tercet
from fastapi import FastAPI, HTTPException

client = tercet.aio.Client()
orders = client.stream("orders")


async def bill() -> None:
    while True:
        try:
            billing = await orders.consumer("billing")
            async for order in billing:
                invoice = client.atomic().append("invoices", b"invoice for " + order.value)
                with suppress(tercet.Conflict):  # Another instance was faster.
                    await billing.commit_with(invoice, order)
        except tercet.Error:
            logging.getLogger("billing").exception("billing begins again at its last commit")
            await asyncio.sleep(1)


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with client:
        billing = asyncio.create_task(bill())
        yield
        billing.cancel()
        await asyncio.wait([billing])


app = FastAPI(lifespan=lifespan)


@app.put("/orders/{number}")
async def place(number: int, item: str) -> int:
    """The caller can repeat this request, because its number is the idempotency key."""
    try:
        return (await orders.append(item, idempotency_key=f"order-{number}")).first_seq
    except tercet.Error as error:
        raise HTTPException(409 if error.reason == "KEY_REUSED" else 503, str(error)) from error
