"""The shapes that several interfaces share. Their counts keep a whole run to minutes."""

from workload import Content, Shape, Size

SMALL = Shape(200_000)
SMALL_JSON = Shape(200_000, content=Content.JSON)
SMALL_BINARY = Shape(200_000, content=Content.BINARY)
LARGE = Shape(800, Size.LARGE)
LARGE_BINARY = Shape(800, Size.LARGE, Content.BINARY)
TOPIC = Shape(200_000, partitions=12)
LARGE_TOPIC = Shape(800, Size.LARGE, partitions=12)
WIDE_TOPIC = Shape(100_000, partitions=1000)
# For work that waits for a sync with each record.
SINGLES = Shape(500)
LARGE_SINGLES = Shape(200, Size.LARGE, Content.BINARY)
