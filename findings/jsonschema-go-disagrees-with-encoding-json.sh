#!/usr/bin/env bash
# The schema that google/jsonschema-go infers from a Go type can reject what encoding/json makes of a value of that
# type. It selects embedded fields by their Go names, and so drops one that an outer field shadows, whereas
# encoding/json selects them by their JSON names and sends both. It also describes a []byte as an array of integers,
# which encoding/json sends as a base64 string. Inference reports no error in either case.
#
# Seen with jsonschema-go v0.4.4:
#   {"bytes":1,"quota_bytes":2}: validating root: unexpected additional properties ["quota_bytes"]
#   {"row":"AQ=="}: validating root: validating /properties/row: type: AQ== has type "string", want one of "null, array"
# Exits 0 while that is so. Needs Go.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cat > "$dir/main.go" <<'GO'
package main

import (
	"encoding/json"
	"fmt"

	"github.com/google/jsonschema-go/jsonschema"
)

type Quota struct {
	Bytes int `json:"quota_bytes"`
}

type Usage struct {
	Bytes int `json:"bytes"`
	Quota
}

type Entry struct {
	Row []byte `json:"row"`
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func check[T any](v T) {
	raw := must(json.Marshal(v))
	var decoded any
	must(0, json.Unmarshal(raw, &decoded))
	fmt.Printf("%s: %v\n", raw, must(must(jsonschema.For[T](nil)).Resolve(nil)).Validate(decoded))
}

func main() {
	check(Usage{1, Quota{2}})
	check(Entry{[]byte{1}})
}
GO
cd "$dir"
go mod init finding 2>/dev/null
go get github.com/google/jsonschema-go/jsonschema@v0.4.4 2>/dev/null
go run . | tee out
grep -qF 'unexpected additional properties ["quota_bytes"]' out
grep -qF 'has type "string", want one of "null, array"' out
