// Package operation lists the S3 operations, and the headers, parameters and XML elements that each one accepts.
//
// The tables know no handlers. Routing, validation and the compatibility page are derived from them.
package operation
