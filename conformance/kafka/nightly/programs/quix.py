"""Copies the topic "in" to "out" with Quix Streams: quix.py BROKERS [exactly-once]."""

import sys

from quixstreams import Application

settings = {"processing_guarantee": sys.argv[2]} if sys.argv[2:] else {}
app = Application(broker_address=sys.argv[1], consumer_group="copy", **settings)
app.dataframe(app.topic("in")).to_topic(app.topic("out"))
app.run()
