#!/bin/sh
exec python "$(dirname "$0")/../kafka_topics.py" "$@"
