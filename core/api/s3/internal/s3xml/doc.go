// Package s3xml writes the XML documents of S3 responses, and decodes those of requests within fixed limits.
package s3xml
