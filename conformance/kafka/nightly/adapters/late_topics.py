"""A plug-in of pytest that removes a race in kafka-python 3.0, which has it with any broker.

If a consumer subscribes while a request for metadata is in flight, the response counts as current
although the request did not name the topic. The consumer then reads nothing for five minutes.
"""

from kafka.cluster import ClusterMetadata

refresh = ClusterMetadata._do_refresh_metadata


async def refresh_again_for_late_topics(self, node_id):
    asked = set(self._topics)
    await refresh(self, node_id)
    if self._topics - asked:
        self.request_update()


ClusterMetadata._do_refresh_metadata = refresh_again_for_late_topics
