package operation

import "granary/core/s3/policy"

// The implemented operations, in the order of the compatibility page. Each needs a route in the package of its
// subject.
var (
	ListBuckets = define(Operation{
		Name:   "ListBuckets",
		Method: get,
		Level:  AtService,
		Action: policy.ListAllMyBuckets,
	})
	CreateBucket = define(Operation{
		Name:   "CreateBucket",
		Method: put,
		Level:  AtBucket,
		Action: policy.CreateBucket,
		Body:   Document,
	})
	HeadBucket = define(Operation{
		Name:   "HeadBucket",
		Method: head,
		Level:  AtBucket,
		Action: "s3:ListBucket",
	})
	DeleteBucket = define(Operation{
		Name:   "DeleteBucket",
		Method: del,
		Level:  AtBucket,
		Action: "s3:DeleteBucket",
	})
	GetBucketLocation = define(Operation{
		Name:   "GetBucketLocation",
		Method: get,
		Level:  AtBucket,
		Param:  "location",
		Action: "s3:GetBucketLocation",
	})

	GetBucketCors, PutBucketCors, DeleteBucketCors = defineSubresource(subresource{
		Name:   "BucketCors",
		Level:  AtBucket,
		Param:  "cors",
		Get:    "s3:GetBucketCORS",
		Put:    "s3:PutBucketCORS",
		Delete: "s3:PutBucketCORS",
	})

	GetBucketWebsite, PutBucketWebsite, DeleteBucketWebsite = defineSubresource(subresource{
		Name:   "BucketWebsite",
		Level:  AtBucket,
		Param:  "website",
		Get:    "s3:GetBucketWebsite",
		Put:    "s3:PutBucketWebsite",
		Delete: "s3:DeleteBucketWebsite",
	})

	ListObjects = define(Operation{
		Name:   "ListObjects",
		Method: get,
		Level:  AtBucket,
		Action: "s3:ListBucket",
	})
	ListObjectsV2 = define(Operation{
		Name:   "ListObjectsV2",
		Method: get,
		Level:  AtBucket,
		Param:  "list-type",
		Action: "s3:ListBucket",
	})
	ListObjectVersions = define(Operation{
		Name:   "ListObjectVersions",
		Method: get,
		Level:  AtBucket,
		Param:  "versions",
		Action: "s3:ListBucketVersions",
	})
	DeleteObjects = define(Operation{
		Name:   "DeleteObjects",
		Method: post,
		Level:  AtBucket,
		Param:  "delete",
		Action: "s3:DeleteObject",
		Body:   Document,
	})
	ListMultipartUploads = define(Operation{
		Name:   "ListMultipartUploads",
		Method: get,
		Level:  AtBucket,
		Param:  "uploads",
		Action: "s3:ListBucketMultipartUploads",
	})

	GetObject = define(Operation{
		Name:      "GetObject",
		Method:    get,
		Level:     AtObject,
		Action:    "s3:GetObject",
		Versioned: true,
	})
	HeadObject = define(Operation{
		Name:      "HeadObject",
		Method:    head,
		Level:     AtObject,
		Action:    "s3:GetObject",
		Versioned: true,
	})
	GetObjectAttributes = define(Operation{
		Name:      "GetObjectAttributes",
		Method:    get,
		Level:     AtObject,
		Param:     "attributes",
		Action:    "s3:GetObjectAttributes",
		Versioned: true,
	})
	PutObject = define(Operation{
		Name:   "PutObject",
		Method: put,
		Level:  AtObject,
		Action: "s3:PutObject",
		Body:   Content,
	})
	PostObject = define(Operation{
		Name:   "PostObject",
		Method: post,
		Level:  AtBucket,
		Action: "s3:PutObject",
		Body:   Content,
	})
	CopyObject = define(Operation{
		Name:       "CopyObject",
		Method:     put,
		Level:      AtObject,
		Action:     "s3:PutObject",
		CopySource: true,
	})
	DeleteObject = define(Operation{
		Name:      "DeleteObject",
		Method:    del,
		Level:     AtObject,
		Action:    "s3:DeleteObject",
		Versioned: true,
	})

	CreateMultipartUpload = define(Operation{
		Name:   "CreateMultipartUpload",
		Method: post,
		Level:  AtObject,
		Param:  "uploads",
		Action: "s3:PutObject",
	})
	UploadPart = define(Operation{
		Name:   "UploadPart",
		Method: put,
		Level:  AtObject,
		Param:  "uploadId",
		Action: "s3:PutObject",
		Body:   Content,
	})
	UploadPartCopy = define(Operation{
		Name:       "UploadPartCopy",
		Method:     put,
		Level:      AtObject,
		Param:      "uploadId",
		Action:     "s3:PutObject",
		CopySource: true,
	})
	CompleteMultipartUpload = define(Operation{
		Name:   "CompleteMultipartUpload",
		Method: post,
		Level:  AtObject,
		Param:  "uploadId",
		Action: "s3:PutObject",
	})
	AbortMultipartUpload = define(Operation{
		Name:   "AbortMultipartUpload",
		Method: del,
		Level:  AtObject,
		Param:  "uploadId",
		Action: "s3:AbortMultipartUpload",
	})
	ListParts = define(Operation{
		Name:   "ListParts",
		Method: get,
		Level:  AtObject,
		Param:  "uploadId",
		Action: "s3:ListMultipartUploadParts",
	})

	GetBucketEncryption, PutBucketEncryption, DeleteBucketEncryption = defineSubresource(subresource{
		Name:    "BucketEncryption",
		Level:   AtBucket,
		Param:   "encryption",
		Setting: true,
		Get:     "s3:GetEncryptionConfiguration",
		Put:     "s3:PutEncryptionConfiguration",
		Delete:  "s3:PutEncryptionConfiguration",
	})

	GetBucketNotification, PutBucketNotification, _ = defineSubresource(subresource{
		Name:    "BucketNotificationConfiguration",
		Level:   AtBucket,
		Param:   "notification",
		Setting: true,
		Get:     "s3:GetBucketNotification",
		Put:     "s3:PutBucketNotification",
	})

	GetBucketOwnership, PutBucketOwnership, DeleteBucketOwnership = defineSubresource(subresource{
		Name:    "BucketOwnershipControls",
		Level:   AtBucket,
		Param:   "ownershipControls",
		Setting: true,
		Get:     "s3:GetBucketOwnershipControls",
		Put:     "s3:PutBucketOwnershipControls",
		Delete:  "s3:PutBucketOwnershipControls",
	})

	GetBucketPolicy, PutBucketPolicy, DeleteBucketPolicy = defineSubresource(subresource{
		Name:   "BucketPolicy",
		Level:  AtBucket,
		Param:  "policy",
		Get:    policy.GetBucketPolicy,
		Put:    policy.PutBucketPolicy,
		Delete: policy.DeleteBucketPolicy,
	})
	GetBucketPolicyStatus = define(Operation{
		Name:   "GetBucketPolicyStatus",
		Method: get,
		Level:  AtBucket,
		Param:  "policyStatus",
		Action: "s3:GetBucketPolicyStatus",
	})

	GetPublicAccessBlock, PutPublicAccessBlock, DeletePublicAccessBlock = defineSubresource(subresource{
		Name:   "PublicAccessBlock",
		Level:  AtBucket,
		Param:  "publicAccessBlock",
		Get:    "s3:GetBucketPublicAccessBlock",
		Put:    "s3:PutBucketPublicAccessBlock",
		Delete: "s3:PutBucketPublicAccessBlock",
	})

	GetBucketAcl, PutBucketAcl, _ = defineSubresource(subresource{
		Name:  "BucketAcl",
		Level: AtBucket,
		Param: "acl",
		Get:   "s3:GetBucketAcl",
		Put:   "s3:PutBucketAcl",
	})
	GetObjectAcl, PutObjectAcl, _ = defineSubresource(subresource{
		Name:      "ObjectAcl",
		Level:     AtObject,
		Param:     "acl",
		Versioned: true,
		Get:       "s3:GetObjectAcl",
		Put:       "s3:PutObjectAcl",
	})

	GetObjectTagging, PutObjectTagging, DeleteObjectTagging = defineSubresource(subresource{
		Name:      "ObjectTagging",
		Level:     AtObject,
		Param:     "tagging",
		Versioned: true,
		Get:       "s3:GetObjectTagging",
		Put:       "s3:PutObjectTagging",
		Delete:    "s3:DeleteObjectTagging",
	})
	GetBucketTagging, PutBucketTagging, DeleteBucketTagging = defineSubresource(subresource{
		Name:   "BucketTagging",
		Level:  AtBucket,
		Param:  "tagging",
		Get:    "s3:GetBucketTagging",
		Put:    "s3:PutBucketTagging",
		Delete: "s3:PutBucketTagging",
	})

	GetBucketLifecycle, PutBucketLifecycle, _ = defineSubresource(subresource{
		Name:  "BucketLifecycleConfiguration",
		Level: AtBucket,
		Param: "lifecycle",
		Get:   "s3:GetLifecycleConfiguration",
		Put:   "s3:PutLifecycleConfiguration",
	})
	DeleteBucketLifecycle = define(Operation{
		Name:   "DeleteBucketLifecycle",
		Method: del,
		Level:  AtBucket,
		Param:  "lifecycle",
		Action: "s3:PutLifecycleConfiguration",
	})

	GetBucketVersioning, PutBucketVersioning, _ = defineSubresource(subresource{
		Name:  "BucketVersioning",
		Level: AtBucket,
		Param: "versioning",
		Get:   "s3:GetBucketVersioning",
		Put:   "s3:PutBucketVersioning",
	})

	GetObjectLock, PutObjectLock, _ = defineSubresource(subresource{
		Name:  "ObjectLockConfiguration",
		Level: AtBucket,
		Param: "object-lock",
		Get:   "s3:GetBucketObjectLockConfiguration",
		Put:   "s3:PutBucketObjectLockConfiguration",
	})
	GetObjectRetention, PutObjectRetention, _ = defineSubresource(subresource{
		Name:      "ObjectRetention",
		Level:     AtObject,
		Param:     "retention",
		Versioned: true,
		Get:       "s3:GetObjectRetention",
		Put:       "s3:PutObjectRetention",
	})
	GetObjectLegalHold, PutObjectLegalHold, _ = defineSubresource(subresource{
		Name:      "ObjectLegalHold",
		Level:     AtObject,
		Param:     "legal-hold",
		Versioned: true,
		Get:       "s3:GetObjectLegalHold",
		Put:       "s3:PutObjectLegalHold",
	})

	ListObjectAnnotations = define(Operation{
		Name:      "ListObjectAnnotations",
		Method:    get,
		Level:     AtObject,
		Param:     "annotation",
		Action:    "s3:ListObjectAnnotations",
		Versioned: true,
	})
	RestoreObject = define(Operation{
		Name:      "RestoreObject",
		Method:    post,
		Level:     AtObject,
		Param:     "restore",
		Action:    "s3:RestoreObject",
		Body:      Document,
		Versioned: true,
	})

	DownloadZip = define(Operation{
		Name:     "DownloadZip",
		Method:   get,
		Level:    AtBucket,
		Param:    "x-granary-zip",
		Action:   "s3:ListBucket",
		AlsoPost: true,
	})
)

// NotImplemented lists the operations of S3 that are recognized and refused, so that none is taken for another.
var NotImplemented = []Operation{
	{Name: "GetBucketAbac", Method: get, Level: AtBucket, Param: "abac"},
	{Name: "PutBucketAbac", Method: put, Level: AtBucket, Param: "abac"},
	{Name: "PutObjectAnnotation", Method: put, Level: AtObject, Param: "annotation"},
	{Name: "DeleteObjectAnnotation", Method: del, Level: AtObject, Param: "annotation"},
	// The parameter annotationName distinguishes these from ListObjectAnnotations.
	{Name: "GetObjectAnnotation", Method: get, Level: AtObject, Param: "annotationName"},
	{Name: "PutObjectAnnotation", Method: put, Level: AtObject, Param: "annotationName"},
	{Name: "DeleteObjectAnnotation", Method: del, Level: AtObject, Param: "annotationName"},
	{Name: "GetBucketDefaultStorageClass", Method: get, Level: AtBucket, Param: "default-storage-class"},
	{Name: "PutBucketDefaultStorageClass", Method: put, Level: AtBucket, Param: "default-storage-class"},
	{Name: "UpdateObjectEncryption", Method: put, Level: AtObject, Param: "encryption"},
	{
		Name:   "UpdateBucketMetadataAnnotationTableConfiguration",
		Method: put,
		Level:  AtBucket,
		Param:  "metadataAnnotationTable",
	},
	{Name: "GetBucketMetadataConfiguration", Method: get, Level: AtBucket, Param: "metadataConfiguration"},
	{Name: "CreateBucketMetadataConfiguration", Method: post, Level: AtBucket, Param: "metadataConfiguration"},
	{Name: "DeleteBucketMetadataConfiguration", Method: del, Level: AtBucket, Param: "metadataConfiguration"},
	{
		Name:   "UpdateBucketMetadataInventoryTableConfiguration",
		Method: put,
		Level:  AtBucket,
		Param:  "metadataInventoryTable",
	},
	{
		Name:   "UpdateBucketMetadataJournalTableConfiguration",
		Method: put,
		Level:  AtBucket,
		Param:  "metadataJournalTable",
	},
	{Name: "GetBucketMetadataTableConfiguration", Method: get, Level: AtBucket, Param: "metadataTable"},
	{Name: "CreateBucketMetadataTableConfiguration", Method: post, Level: AtBucket, Param: "metadataTable"},
	{Name: "DeleteBucketMetadataTableConfiguration", Method: del, Level: AtBucket, Param: "metadataTable"},
	{Name: "GetPart", Method: get, Level: AtObject, Param: "part"},
	{Name: "RenameObject", Method: put, Level: AtObject, Param: "renameObject"},
	{Name: "SelectObjectContent", Method: post, Level: AtObject, Param: "select"},
	{Name: "CreateSession", Method: get, Level: AtBucket, Param: "session"},
	{Name: "GetObjectTorrent", Method: get, Level: AtObject, Param: "torrent"},
}

// FixedSettings lists the bucket settings that cannot be changed, ordered by parameter.
var FixedSettings = []FixedSetting{
	{
		Param:    "accelerate",
		Action:   "AccelerateConfiguration",
		Name:     "BucketAccelerateConfiguration",
		Document: "<AccelerateConfiguration></AccelerateConfiguration>",
		Note:     "requests can be sent to any node",
	},
	{
		Param:     "analytics",
		Action:    "AnalyticsConfiguration",
		Name:      "BucketAnalyticsConfiguration",
		HasDelete: true,
		Document:  emptyListDocument("Analytics"),
		Note:      "analytics are not supported",
	},
	{
		Param:     "intelligent-tiering",
		Action:    "IntelligentTieringConfiguration",
		Name:      "BucketIntelligentTieringConfiguration",
		HasDelete: true,
		Document:  emptyListDocument("IntelligentTiering"),
		Note:      "all objects are stored the same way",
	},
	{
		Param:     "inventory",
		Action:    "InventoryConfiguration",
		Name:      "BucketInventoryConfiguration",
		HasDelete: true,
		Document:  emptyListDocument("Inventory"),
		Note:      "inventories are not supported: list the bucket instead",
	},
	{
		Param:    "logging",
		Action:   "BucketLogging",
		Name:     "BucketLogging",
		Document: "<BucketLoggingStatus></BucketLoggingStatus>",
		Note:     "access logs are not written to buckets",
	},
	{
		Param:     "metrics",
		Action:    "MetricsConfiguration",
		Name:      "BucketMetricsConfiguration",
		HasDelete: true,
		Document:  emptyListDocument("Metrics"),
		Note:      "nodes export Prometheus metrics instead",
	},
	{
		Param:     "replication",
		Action:    "ReplicationConfiguration",
		Name:      "BucketReplication",
		HasDelete: true,
		Code:      "ReplicationConfigurationNotFoundError",
		Note:      "operators configure bucket replication with `granary bucket replicate`",
	},
	{
		Param:    "requestPayment",
		Action:   "BucketRequestPayment",
		Name:     "BucketRequestPayment",
		Document: "<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>",
		Note:     "there is no billing",
	},
}

// emptyListDocument returns the XML document for an empty list of configurations of the given kind.
func emptyListDocument(kind string) string {
	root := "ListBucket" + kind + "ConfigurationsResult>"
	return "<" + root + "<IsTruncated>false</IsTruncated></" + root
}
