"""Counts the records of each key in "in" with Quix Streams, and writes each count to "out"."""

import sys

from quixstreams import Application


def count(_value, state):
    state.set("count", state.get("count", 0) + 1)
    return state.get("count")


app = Application(broker_address=sys.argv[1], consumer_group="count")
app.dataframe(app.topic("in")).apply(count, stateful=True).to_topic(app.topic("out"))
app.run()
