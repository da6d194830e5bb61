package operation

// ParamRules specifies the handling of query parameters other than sub-resources. As in S3, an
// unlisted parameter with a value is ignored. An unlisted parameter without a value names a sub-resource, and
// thus a different operation, so writes reject it rather than modify the wrong resource.
var ParamRules = []Rule{
	{Name: "X-Amz-Algorithm", Ops: All, Handling: Used, Note: "presigned"},
	{Name: "X-Amz-Credential", Ops: All, Handling: Used, Note: "presigned"},
	{Name: "X-Amz-Date", Ops: All, Handling: Used, Note: "presigned"},
	{Name: "X-Amz-Expires", Ops: All, Handling: Used, Note: "presigned"},
	{Name: "X-Amz-SignedHeaders", Ops: All, Handling: Used, Note: "presigned"},
	{Name: "X-Amz-Signature", Ops: All, Handling: Used, Note: "presigned"},
	{Name: "X-Amz-Content-Sha256", Ops: All, Handling: Used, Note: "presigned"},
	{Name: "AWSAccessKeyId", Ops: All, Handling: Used, Note: "presigned with Signature Version 2"},
	{Name: "Expires", Ops: All, Handling: Used, Note: "presigned with Signature Version 2"},
	{Name: "Signature", Ops: All, Handling: Used, Note: "presigned with Signature Version 2"},
	{
		Name:     "content-type",
		Ops:      All,
		Handling: Ignored,
		Note:     "presigned with Signature Version 2; the header takes precedence",
	},
	{
		Name:     "content-md5",
		Ops:      All,
		Handling: Ignored,
		Note:     "presigned with Signature Version 2; the header takes precedence",
	},
	{Name: "x-id", Ops: All, Handling: Ignored, Note: "telemetry: the operation's name"},

	{Name: "list-type", Ops: Of(ListObjectsV2), Handling: Used, Note: "2"},
	{Name: "uploadId", Ops: withUploadID, Handling: Used},
	{
		Name:     "partNumber",
		Ops:      PartUploads.Or(ObjectReads),
		Handling: Used,
		Note:     "1 to 10000; reads count parts from 1, without gaps",
	},
	{
		Name:     "partNumber",
		Ops:      Of(PutObject, CopyObject),
		Handling: Rejected,
		Code:     "InvalidArgument",
		Note:     "a part requires the uploadId of its upload",
	},
	{Name: "versionId", Ops: withVersionID, Handling: Used},
	{
		Name:     "versionId",
		Ops:      All,
		Handling: Rejected,
		Code:     "InvalidArgument",
		Note:     "the operation does not apply to a version",
	},
	{Name: "id", Ops: settings, Handling: Used, Note: "names one of several configurations"},

	{Name: "prefix", Ops: listings.With(ListBuckets, DownloadZip), Handling: Used},
	{Name: "delimiter", Ops: listings, Handling: Used},
	{Name: "encoding-type", Ops: listings.With(ListParts), Handling: Used, Note: "url"},
	{
		Name:     "max-keys",
		Ops:      Of(ListObjects, ListObjectsV2, ListObjectVersions),
		Handling: Used,
		Note:     "0 to 1000; larger values are treated as 1000",
	},
	{Name: "marker", Ops: Of(ListObjects), Handling: Used},
	{Name: "start-after", Ops: Of(ListObjectsV2), Handling: Used},
	{Name: "continuation-token", Ops: Of(ListObjectsV2, ListBuckets), Handling: Used},
	{
		Name:     "continuation-token",
		Ops:      settingGets.With(ListObjectAnnotations),
		Handling: Ignored,
		Note:     "the list is always empty",
	},
	{Name: "fetch-owner", Ops: Of(ListObjectsV2), Handling: Used},
	{Name: "key-marker", Ops: Of(ListObjectVersions, ListMultipartUploads), Handling: Used},
	{Name: "version-id-marker", Ops: Of(ListObjectVersions), Handling: Used, Note: "only with key-marker"},
	{Name: "upload-id-marker", Ops: Of(ListMultipartUploads), Handling: Used},
	{
		Name:     "max-uploads",
		Ops:      Of(ListMultipartUploads),
		Handling: Used,
		Note:     "0 to 1000; larger values are treated as 1000",
	},
	{Name: "part-number-marker", Ops: Of(ListParts), Handling: Used},
	{Name: "max-parts", Ops: Of(ListParts), Handling: Used, Note: "0 to 1000; larger values are treated as 1000"},
	{Name: "max-buckets", Ops: Of(ListBuckets), Handling: Used, Note: "1 to 10000"},
	{Name: "bucket-region", Ops: Of(ListBuckets), Handling: Used},
	{
		Name:     "max-directory-buckets",
		Ops:      Of(ListBuckets),
		Handling: Rejected,
		Note:     "directory buckets are not supported",
	},
	{Name: "annotation-prefix", Ops: Of(ListObjectAnnotations), Handling: Used, Note: "the list is always empty"},
	{
		Name:     "max-annotation-results",
		Ops:      Of(ListObjectAnnotations),
		Handling: Used,
		Note:     "0 to 1000; larger values are treated as 1000",
	},

	{Name: "response-cache-control", Ops: ObjectReads, Handling: Used, Note: "overrides the header"},
	{Name: "response-content-disposition", Ops: ObjectReads, Handling: Used, Note: "overrides the header"},
	{Name: "response-content-encoding", Ops: ObjectReads, Handling: Used, Note: "overrides the header"},
	{Name: "response-content-language", Ops: ObjectReads, Handling: Used, Note: "overrides the header"},
	{Name: "response-content-type", Ops: ObjectReads, Handling: Used, Note: "overrides the header"},
	{Name: "response-expires", Ops: ObjectReads, Handling: Used, Note: "overrides the header"},
}

// ElementRules specifies the handling of XML elements that the parsers do not read, named as parent/element.
// Unlisted elements are malformed in configuration documents (see s3xml.UnmarshalConfig), and ignored elsewhere.
var ElementRules = []Rule{
	{
		Name:     "Object/LastModifiedTime",
		Ops:      Of(DeleteObjects),
		Handling: Rejected,
		Note:     "S3 supports it only for directory buckets",
	},
	{
		Name:     "Object/Size",
		Ops:      Of(DeleteObjects),
		Handling: Rejected,
		Note:     "S3 supports it only for directory buckets",
	},
	{
		Name:     "Expiration/ExpiredObjectAllVersions",
		Ops:      Of(PutBucketLifecycle),
		Handling: Rejected,
		Note:     "it is an extension of MinIO; add a NoncurrentVersionExpiration instead",
	},
	{Name: "Retention/EventHold", Ops: Of(PutObjectRetention), Handling: Rejected, Note: noteEventHolds},
	{Name: "Retention/EventHoldDuration", Ops: Of(PutObjectRetention), Handling: Rejected, Note: noteEventHolds},
	{Name: "DefaultRetention/DefaultEventHold", Ops: Of(PutObjectLock), Handling: Rejected, Note: noteEventHolds},
	{
		Name:     "NotificationConfiguration/EventBridgeConfiguration",
		Ops:      settingPuts,
		Handling: Rejected,
		Note:     "EventBridge is not supported; send the events to a webhook instead",
	},
	{
		Name:     "CloudFunctionConfiguration/InvocationRole",
		Ops:      settingPuts,
		Handling: Rejected,
		Note:     "webhooks assume no role",
	},
	{
		Name:     "RestoreRequest/SelectParameters",
		Ops:      Of(RestoreObject),
		Handling: Rejected,
		Note:     "S3 Select is not supported",
	},
	{
		Name:     "RestoreRequest/OutputLocation",
		Ops:      Of(RestoreObject),
		Handling: Rejected,
		Note:     "S3 Select is not supported",
	},
	{
		Name:     "CreateBucketConfiguration/Bucket",
		Ops:      Of(CreateBucket),
		Handling: Rejected,
		Note:     "directory buckets are not supported",
	},
	{
		Name:     "CreateBucketConfiguration/Location",
		Ops:      Of(CreateBucket),
		Handling: Rejected,
		Note:     "directory buckets are not supported",
	},
}
