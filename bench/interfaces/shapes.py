"""The shapes that several interfaces share. Their counts give a good client about half a second."""

from workload import Content, Shape, Size

SMALL = Shape(400_000)
SMALL_JSON = Shape(400_000, content=Content.JSON)
SMALL_BINARY = Shape(400_000, content=Content.BINARY)
LARGE = Shape(1_200, Size.LARGE)
LARGE_BINARY = Shape(1_200, Size.LARGE, Content.BINARY)
TOPIC = Shape(300_000, partitions=12)
LARGE_TOPIC = Shape(1_200, Size.LARGE, partitions=12)
WIDE_TOPIC = Shape(100_000, partitions=1000)
# For work that waits for a sync with each record.
SINGLES = Shape(600)
LARGE_SINGLES = Shape(300, Size.LARGE, Content.BINARY)
