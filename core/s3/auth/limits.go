package auth

import "time"

// Limits on a single request. All are checked before the access key is looked up.
const (
	// SkewMax is the largest difference between a request's time and the server's, in either direction.
	SkewMax = 15 * time.Minute
	// ExpiresMax is the maximum lifetime of a presigned URL or a form.
	ExpiresMax = 7 * 24 * time.Hour

	// authorizationMax is the maximum length of the Authorization header, in bytes.
	authorizationMax = 8 << 10
	// keyIDMax is the maximum length of an access key ID, in bytes.
	keyIDMax = 128
	// signedHeadersMax is the maximum number of names in SignedHeaders.
	signedHeadersMax = 256
	// queryParamsMax is the maximum number of parameters in a query string.
	queryParamsMax = 1024

	// ChunkMax is the maximum size of a chunk in an aws-chunked body, in bytes. It equals the maximum body of
	// an S3 request, because SDKs may send a whole body as a single unsigned chunk. Chunks are never
	// buffered, so their size costs no memory.
	ChunkMax = 5 << 30
	// chunkLineMax is the maximum length of a chunk header: size, signature and CRLF.
	chunkLineMax = 128
	// trailerLineMax is the maximum length of a trailer line.
	trailerLineMax = 512
	// trailersMax is the maximum number of trailer fields, excluding the signature.
	trailersMax = 4

	// PolicyMax is the maximum size of a base64-encoded POST policy document, in bytes.
	PolicyMax = 20 << 10
	// policyConditionsMax is the maximum number of conditions in a POST policy.
	policyConditionsMax = 256

	// emptyReadsMax is the number of reads returning neither data nor an error after which BodyVerifier.Read
	// fails with io.ErrNoProgress.
	emptyReadsMax = 100
)
