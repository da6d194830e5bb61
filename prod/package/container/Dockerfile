# The image contains only the granary binary; see docs/how-to/containers.md. To build it:
#   make package && docker build -t granary:0.8.0 -f prod/package/container/Dockerfile bin/release

# The image has no mkdir, so this stage supplies an empty directory.
FROM scratch AS skeleton
WORKDIR /skeleton/data

FROM scratch
# BuildKit sets this. With Docker's legacy builder on ARM, pass --build-arg TARGETARCH=arm64.
ARG TARGETARCH
COPY granary-${TARGETARCH:-amd64} /usr/bin/granary
# A new named volume takes its owner from this directory.
COPY --from=skeleton --chown=65532:65532 /skeleton/ /
USER 65532:65532
# The volume is the only writable place, so granary import keeps its temporary file there.
ENV PATH=/usr/bin GRANARY_DATA_DIR=/data/granary TMPDIR=/data GRANARY_IN_CONTAINER=true
VOLUME /data
# S3, other nodes, and the console.
EXPOSE 3900 3901 3903
HEALTHCHECK --interval=10s --timeout=10s --start-period=2m CMD ["/usr/bin/granary", "status", "--ready"]
ENTRYPOINT ["/usr/bin/granary"]
CMD ["server"]
