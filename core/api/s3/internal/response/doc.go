// Package response sends S3 responses: headers, XML documents, streamed content and keep-alive whitespace.
package response
