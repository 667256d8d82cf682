# The image of one Parley node: the static binary, and no other program.
#
# It is built from golang:1.26. Where that image cannot be pulled,
# deploy/base-image.sh makes a stand-in from the Go toolchain of this machine.
FROM golang:1.26 AS build
WORKDIR /src

# Module settings of the machine that builds. Empty means Go's own defaults.
ARG GOPROXY
ARG GOSUMDB
ARG GONOSUMDB
ARG GONOPROXY
ARG GOPRIVATE
ARG GOINSECURE

COPY go.mod go.sum ./
RUN go mod download

COPY . .

# The version that 'parley version' and 'parley status' show, because the build does not see Git:
#   docker build --build-arg VERSION="$(git describe --tags --always)" .
ARG VERSION

# What a node writes belongs to its user (65532); a volume that is mounted over
# /data inherits owner and mode. The binary itself belongs to root.
RUN mkdir -p /out/program/bin /out/state/data \
 && chmod 0700 /out/state/data \
 && CGO_ENABLED=0 go build -trimpath -ldflags="-s -w -X github.com/parley-chat/parley/cmd/parley/server.version=$VERSION" -o /out/program/bin/parley ./cmd/parley

FROM scratch
COPY --from=build /out/program/ /
# The root CAs that sign the certificates of push services and of the ACME authority.
COPY --from=build /etc/ssl/certs/ /etc/ssl/certs/
COPY --from=build --chown=65532:65532 /out/state/ /
USER 65532:65532
WORKDIR /data
VOLUME ["/data"]
EXPOSE 3000 7000 8080
STOPSIGNAL SIGTERM
ENTRYPOINT ["/bin/parley"]
CMD ["serve"]
