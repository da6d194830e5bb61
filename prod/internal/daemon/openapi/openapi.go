// Package openapi holds the OpenAPI 3.1 document of the admin API.
//
// The document is generated from the operations of package admin, their Go types and their doc comments. The
// generator is part of this package's tests, because it reads the source code, and so that the binary does not
// contain a schema library. To regenerate the document and docs/reference/admin-operations.md, run:
//
//	go test ./prod/internal/daemon/openapi -update
package openapi

import _ "embed" // for go:embed

// Document is the OpenAPI document, in JSON.
//
//go:embed openapi.json
var Document string
