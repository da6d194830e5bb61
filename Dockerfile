# Builds the image from this source tree, with nothing but Docker; see docs/how-to/containers.md.
#   docker build -t granary:local .
# Releases use prod/package/container/Dockerfile, which takes the binaries of "make package" instead.

# Any image with a shell and the Go version of go.mod will do.
ARG BUILDER_IMAGE=golang:1.27

# This file uses no cache mounts or other features of BuildKit, because some distributions install Docker without it.
FROM ${BUILDER_IMAGE} AS builder
WORKDIR /source
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o /granary ./prod/cmd/granary

# The image has no mkdir, so this stage supplies an empty directory.
FROM scratch AS skeleton
WORKDIR /skeleton/data

FROM scratch
COPY --from=builder /granary /usr/bin/granary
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
