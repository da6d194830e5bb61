# The image contains only the granary binary. To build it for this machine's architecture:
#   make package && docker build -t granary:0.1.0 -f prod/package/container/Dockerfile bin/release
FROM scratch
ARG TARGETARCH
COPY granary-${TARGETARCH} /usr/bin/granary
ENV PATH=/usr/bin GRANARY_DATA_DIR=/data/granary
VOLUME /data
ENTRYPOINT ["/usr/bin/granary"]
CMD ["server"]
