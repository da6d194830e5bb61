#!/usr/bin/env bash
# An S3 server that refuses an upload must discard the body, or a client that is still sending gets a reset instead of
# the error. Clients ask for "100 Continue", but may send the body without waiting for it. Up to Go 1.26, a handler of
# net/http could respond and then read that body. In Go 1.27, writing the status closes it. Read the remaining bytes
# from the connection instead.
#
# Seen: go1.26.8 reads 1000 bytes after the response, and go1.27.5 gives "0 bytes, http: invalid Read on closed Body".
# Exits 0 while that is so. Needs Go 1.21 or later, which downloads those two versions.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cat > "$dir/main.go" <<'GO'
package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
)

func main() {
	result := make(chan string)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		w.(http.Flusher).Flush()
		n, err := io.Copy(io.Discard, r.Body)
		result <- fmt.Sprintf("%d bytes, %v", n, err)
	}))
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "PUT /bucket/key HTTP/1.1\r\nHost: s3\r\nContent-Length: 1000\r\nExpect: 100-continue\r\n\r\n",
		strings.Repeat("x", 1000))
	fmt.Println(<-result)
}
GO
cd "$dir"
old=$(GOTOOLCHAIN=go1.26.8 go run main.go)
new=$(GOTOOLCHAIN=go1.27.5 go run main.go)
printf 'go1.26.8: %s\ngo1.27.5: %s\n' "$old" "$new"
[ "$old" = "1000 bytes, <nil>" ] && [ "$new" = "0 bytes, http: invalid Read on closed Body" ]
