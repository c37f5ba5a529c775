# In the root of the repository: docker build --file deploy/Dockerfile --tag tercet:local .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --profile packaged --locked --package tercet --features s3

FROM debian:bookworm-slim
# curl makes the health check of compose.yaml, and the certificates are those of object stores.
# A new volume of Docker gets the owner of the directory that it covers.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates curl \
    && rm -r /var/lib/apt/lists/* \
    && install --directory --owner 65532 --group 65532 --mode 0700 /var/lib/tercet
COPY --from=build /source/target/packaged/tercet /usr/local/bin/tercet
COPY LICENSE-APACHE LICENSE-MIT /usr/share/doc/tercet/
# Kubernetes can tell only from a number that this is not root.
USER 65532:65532
# For clients, for peers, and for Kafka's clients if the node has --kafka-listen.
EXPOSE 7101 7201 9092
ENTRYPOINT ["/usr/local/bin/tercet"]
CMD ["--help"]
