"""The console's pages of records, without a browser: Node.js runs the code that fetches them."""

from pathlib import Path

from shapes import WIDE_TOPIC
from stage import Stage, rows, side
from workload import check_values

SCRIPT = Path(__file__).with_name("console_page.mjs")
RECORDS_OF_PAGE = 50


@side("The console goes to a time far back")
def far_page(stage: Stage) -> None:
    start = stage.random.randrange(stage.workload.count // 4)
    time_ms = stage.first_time_ms + start
    output = stage.timed_output(["node", SCRIPT, stage.leader, stage.topic, str(time_ms)])
    expected = stage.workload.values[start : start + RECORDS_OF_PAGE]
    check_values(output.splitlines(), expected, in_order=True)


@side("its latest page")
def latest_page(stage: Stage) -> None:
    output = stage.timed_output(["node", SCRIPT, stage.leader, stage.topic])
    check_values(output.splitlines(), stage.workload.values[-RECORDS_OF_PAGE:], in_order=True)


ROWS = rows(far_page, latest_page, WIDE_TOPIC)
