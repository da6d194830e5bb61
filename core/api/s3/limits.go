package s3

import "granary/core/s3/cors"

// Per-request limits, in bytes unless stated otherwise. Package object defines the limits on objects.
const (
	// headerBytesMax limits the total size of a request's header names and values.
	headerBytesMax = 32 << 10
	// storedHeadersMax limits the total size of the standard headers stored with an object.
	storedHeadersMax = 4 << 10
	// paramsMax limits the number of query parameters.
	paramsMax = 256
	// aclBodyMax limits the body of ACL and public access block requests.
	aclBodyMax = 16 << 10
	// corsBodyMax limits the body of PutBucketCors, including markup and whitespace.
	corsBodyMax = 4 * cors.SizeMax
	// settingBodyMax limits the body of requests for small settings, such as versioning and object lock.
	settingBodyMax = 64 << 10
	// websiteBodyMax limits the body of PutBucketWebsite.
	websiteBodyMax = 256 << 10
	// taggingBodyMax limits the body of PutBucketTagging, PutObjectTagging and CreateBucket.
	taggingBodyMax = 128 << 10
	// lifecycleBodyMax limits the body of PutBucketLifecycleConfiguration. Every node stores the rules, and every
	// request reads them.
	lifecycleBodyMax = 256 << 10
	// deleteObjectsBodyMax limits the body of DeleteObjects: 1000 keys of 1024 bytes, some of them escaped.
	deleteObjectsBodyMax = 2 << 20
	// completeUploadBodyMax limits the body of CompleteMultipartUpload: 10,000 parts with a checksum each.
	completeUploadBodyMax = 4 << 20
	// formFieldBytesMax limits the fields that precede the file in PostObject. The policy may use up to auth.PolicyMax
	// of this.
	formFieldBytesMax = 64 << 10
	// formFieldsMax limits the number of fields in a PostObject form.
	formFieldsMax = 200
	// bucketsPageMax is the maximum number of buckets in a ListBuckets page.
	bucketsPageMax = 10_000

	// bufferSize is the size of the buffers for streaming object data and building listings.
	bufferSize = 256 << 10
	// pooledBufferSizeMax is the capacity of the largest buffer that is kept for reuse.
	pooledBufferSizeMax = 1 << 20
	// pooledBuffersMax is the maximum number of free buffers that are kept for reuse.
	pooledBuffersMax = 16
)
