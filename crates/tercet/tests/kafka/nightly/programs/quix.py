"""Copies the topic "in" to "out" with Quix Streams: quix.py BROKERS."""

import sys

from quixstreams import Application

app = Application(broker_address=sys.argv[1], consumer_group="copy")
app.dataframe(app.topic("in")).to_topic(app.topic("out"))
app.run()
