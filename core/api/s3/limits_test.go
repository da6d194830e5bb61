package s3_test

import "granary/core/s3/cors"

// The limits that clients meet. They are repeated here, so that the tests notice a change.
const (
	corsBodyMax           = 4 * cors.SizeMax
	websiteBodyMax        = 256 << 10
	lifecycleBodyMax      = 1 << 20
	completeUploadBodyMax = 4 << 20
	formFieldBytesMax     = 64 << 10
	formFieldsMax         = 200
	zipNamesMax           = 10_000
	zipIndexBytesMax      = 24 << 20
	zipNodeIndexBytesMax  = 128 << 20
)

// bufferSize is the size of the pieces in which the endpoint sends content.
const bufferSize = 256 << 10
