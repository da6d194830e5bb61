// Package request parses and validates S3 requests: the target, the operation, headers, parameters, forms and bodies.
//
// It makes no decision about access, and reads no stored state.
package request
