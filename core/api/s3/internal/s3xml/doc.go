// Package s3xml writes the XML documents of S3 responses, and decodes those of requests within fixed limits.
//
// This package is not public API, and may change at any time.
package s3xml
