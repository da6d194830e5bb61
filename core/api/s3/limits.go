package s3

import "granary/core/s3/cors"

// Limits of one request, in bytes unless said otherwise. Those of objects are in package object.
const (
	// headMax bounds the names and values of a request's headers together.
	headMax = 32 << 10
	// keptMax bounds the standard headers that are stored with an object, together.
	keptMax = 4 << 10
	// paramsMax bounds the number of query parameters.
	paramsMax = 256
	// createMax bounds the document of a CreateBucket.
	createMax = 16 << 10
	// corsMax bounds the document of a PutBucketCors, tags and spaces included.
	corsMax = 4 * cors.SizeMax
	// settingMax bounds the document of a setting that cannot be changed.
	settingMax = 64 << 10
	// websiteMax bounds the document of a PutBucketWebsite.
	websiteMax = 256 << 10
	// taggingMax bounds the document of a PutBucketTagging or PutObjectTagging.
	taggingMax = 128 << 10
	// lifecycleMax bounds the document of a PutBucketLifecycleConfiguration. Each node has the rules, and
	// each request reads them.
	lifecycleMax = 256 << 10
	// deleteMax bounds the document of a DeleteObjects: 1000 keys of 1024 bytes, some of them escaped.
	deleteMax = 2 << 20
	// completeMax bounds the document of a CompleteMultipartUpload: 10,000 parts with a checksum each.
	completeMax = 4 << 20
	// formMax bounds the part of a PostObject before its file; the policy may take auth.PolicyMax of it.
	formMax = 64 << 10
	// formFieldsMax bounds the number of its fields.
	formFieldsMax = 200
	// bucketsPageMax is the number of buckets of a ListBuckets page.
	bucketsPageMax = 10_000

	// bufferSize is the size of a buffer for copying and for listings.
	bufferSize = 256 << 10
	// bufferKept is the largest buffer that is kept for the next request.
	bufferKept = 1 << 20
	// buffersKept is the number of free buffers that are kept.
	buffersKept = 16
)
