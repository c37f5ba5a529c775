"""Counts the records of each key in "in" with a table of Faust, and writes each count to "out"."""

import os

import faust

app = faust.App("count", broker=[f"kafka://{it}" for it in os.environ["BROKERS"].split(",")])
counts = app.Table("counts", default=int)
out = app.topic("out", key_type=str)


@app.agent(app.topic("in", key_type=str))
async def count(stream):
    async for event in stream.events():
        key = event.key
        counts[key] += 1
        await out.send(key=key, value=counts[key])


if __name__ == "__main__":
    app.main()
