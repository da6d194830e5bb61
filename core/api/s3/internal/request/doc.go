// Package request parses and validates S3 requests: the target, the operation, headers, parameters, forms and bodies.
//
// It makes no decision about access, and reads no stored state.
//
// This package is not public API, and may change at any time.
package request
