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

	GetBucketCors = define(Operation{
		Name:   "GetBucketCors",
		Method: get,
		Level:  AtBucket,
		Param:  "cors",
		Action: "s3:GetBucketCORS",
	})
	PutBucketCors = define(Operation{
		Name:   "PutBucketCors",
		Method: put,
		Level:  AtBucket,
		Param:  "cors",
		Action: "s3:PutBucketCORS",
		Body:   Document,
	})
	DeleteBucketCors = define(Operation{
		Name:   "DeleteBucketCors",
		Method: del,
		Level:  AtBucket,
		Param:  "cors",
		Action: "s3:PutBucketCORS",
	})

	GetBucketWebsite = define(Operation{
		Name:   "GetBucketWebsite",
		Method: get,
		Level:  AtBucket,
		Param:  "website",
		Action: "s3:GetBucketWebsite",
	})
	PutBucketWebsite = define(Operation{
		Name:   "PutBucketWebsite",
		Method: put,
		Level:  AtBucket,
		Param:  "website",
		Action: "s3:PutBucketWebsite",
		Body:   Document,
	})
	DeleteBucketWebsite = define(Operation{
		Name:   "DeleteBucketWebsite",
		Method: del,
		Level:  AtBucket,
		Param:  "website",
		Action: "s3:DeleteBucketWebsite",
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

	GetBucketEncryption = define(Operation{
		Name:    "GetBucketEncryption",
		Method:  get,
		Level:   AtBucket,
		Param:   "encryption",
		Action:  "s3:GetEncryptionConfiguration",
		Setting: true,
	})
	PutBucketEncryption = define(Operation{
		Name:    "PutBucketEncryption",
		Method:  put,
		Level:   AtBucket,
		Param:   "encryption",
		Action:  "s3:PutEncryptionConfiguration",
		Setting: true,
		Body:    Document,
	})
	DeleteBucketEncryption = define(Operation{
		Name:    "DeleteBucketEncryption",
		Method:  del,
		Level:   AtBucket,
		Param:   "encryption",
		Action:  "s3:PutEncryptionConfiguration",
		Setting: true,
	})

	GetBucketNotification = define(Operation{
		Name:    "GetBucketNotificationConfiguration",
		Method:  get,
		Level:   AtBucket,
		Param:   "notification",
		Action:  "s3:GetBucketNotification",
		Setting: true,
	})
	PutBucketNotification = define(Operation{
		Name:    "PutBucketNotificationConfiguration",
		Method:  put,
		Level:   AtBucket,
		Param:   "notification",
		Action:  "s3:PutBucketNotification",
		Setting: true,
		Body:    Document,
	})

	GetBucketOwnership = define(Operation{
		Name:    "GetBucketOwnershipControls",
		Method:  get,
		Level:   AtBucket,
		Param:   "ownershipControls",
		Action:  "s3:GetBucketOwnershipControls",
		Setting: true,
	})
	PutBucketOwnership = define(Operation{
		Name:    "PutBucketOwnershipControls",
		Method:  put,
		Level:   AtBucket,
		Param:   "ownershipControls",
		Action:  "s3:PutBucketOwnershipControls",
		Setting: true,
		Body:    Document,
	})
	DeleteBucketOwnership = define(Operation{
		Name:    "DeleteBucketOwnershipControls",
		Method:  del,
		Level:   AtBucket,
		Param:   "ownershipControls",
		Action:  "s3:PutBucketOwnershipControls",
		Setting: true,
	})

	GetBucketPolicy = define(Operation{
		Name:   "GetBucketPolicy",
		Method: get,
		Level:  AtBucket,
		Param:  "policy",
		Action: policy.GetBucketPolicy,
	})
	PutBucketPolicy = define(Operation{
		Name:   "PutBucketPolicy",
		Method: put,
		Level:  AtBucket,
		Param:  "policy",
		Action: policy.PutBucketPolicy,
		Body:   Document,
	})
	DeleteBucketPolicy = define(Operation{
		Name:   "DeleteBucketPolicy",
		Method: del,
		Level:  AtBucket,
		Param:  "policy",
		Action: policy.DeleteBucketPolicy,
	})
	GetBucketPolicyStatus = define(Operation{
		Name:   "GetBucketPolicyStatus",
		Method: get,
		Level:  AtBucket,
		Param:  "policyStatus",
		Action: "s3:GetBucketPolicyStatus",
	})

	GetPublicAccessBlock = define(Operation{
		Name:   "GetPublicAccessBlock",
		Method: get,
		Level:  AtBucket,
		Param:  "publicAccessBlock",
		Action: "s3:GetBucketPublicAccessBlock",
	})
	PutPublicAccessBlock = define(Operation{
		Name:   "PutPublicAccessBlock",
		Method: put,
		Level:  AtBucket,
		Param:  "publicAccessBlock",
		Action: "s3:PutBucketPublicAccessBlock",
		Body:   Document,
	})
	DeletePublicAccessBlock = define(Operation{
		Name:   "DeletePublicAccessBlock",
		Method: del,
		Level:  AtBucket,
		Param:  "publicAccessBlock",
		Action: "s3:PutBucketPublicAccessBlock",
	})

	GetBucketAcl = define(Operation{
		Name:   "GetBucketAcl",
		Method: get,
		Level:  AtBucket,
		Param:  "acl",
		Action: "s3:GetBucketAcl",
	})
	PutBucketAcl = define(Operation{
		Name:   "PutBucketAcl",
		Method: put,
		Level:  AtBucket,
		Param:  "acl",
		Action: "s3:PutBucketAcl",
		Body:   Document,
	})
	GetObjectAcl = define(Operation{
		Name:      "GetObjectAcl",
		Method:    get,
		Level:     AtObject,
		Param:     "acl",
		Action:    "s3:GetObjectAcl",
		Versioned: true,
	})
	PutObjectAcl = define(Operation{
		Name:      "PutObjectAcl",
		Method:    put,
		Level:     AtObject,
		Param:     "acl",
		Action:    "s3:PutObjectAcl",
		Body:      Document,
		Versioned: true,
	})

	GetObjectTagging = define(Operation{
		Name:      "GetObjectTagging",
		Method:    get,
		Level:     AtObject,
		Param:     "tagging",
		Action:    "s3:GetObjectTagging",
		Versioned: true,
	})
	PutObjectTagging = define(Operation{
		Name:      "PutObjectTagging",
		Method:    put,
		Level:     AtObject,
		Param:     "tagging",
		Action:    "s3:PutObjectTagging",
		Body:      Document,
		Versioned: true,
	})
	DeleteObjectTagging = define(Operation{
		Name:      "DeleteObjectTagging",
		Method:    del,
		Level:     AtObject,
		Param:     "tagging",
		Action:    "s3:DeleteObjectTagging",
		Versioned: true,
	})
	GetBucketTagging = define(Operation{
		Name:   "GetBucketTagging",
		Method: get,
		Level:  AtBucket,
		Param:  "tagging",
		Action: "s3:GetBucketTagging",
	})
	PutBucketTagging = define(Operation{
		Name:   "PutBucketTagging",
		Method: put,
		Level:  AtBucket,
		Param:  "tagging",
		Action: "s3:PutBucketTagging",
		Body:   Document,
	})
	DeleteBucketTagging = define(Operation{
		Name:   "DeleteBucketTagging",
		Method: del,
		Level:  AtBucket,
		Param:  "tagging",
		Action: "s3:PutBucketTagging",
	})

	GetBucketLifecycle = define(Operation{
		Name:   "GetBucketLifecycleConfiguration",
		Method: get,
		Level:  AtBucket,
		Param:  "lifecycle",
		Action: "s3:GetLifecycleConfiguration",
	})
	PutBucketLifecycle = define(Operation{
		Name:   "PutBucketLifecycleConfiguration",
		Method: put,
		Level:  AtBucket,
		Param:  "lifecycle",
		Action: "s3:PutLifecycleConfiguration",
		Body:   Document,
	})
	DeleteBucketLifecycle = define(Operation{
		Name:   "DeleteBucketLifecycle",
		Method: del,
		Level:  AtBucket,
		Param:  "lifecycle",
		Action: "s3:PutLifecycleConfiguration",
	})

	GetBucketVersioning = define(Operation{
		Name:   "GetBucketVersioning",
		Method: get,
		Level:  AtBucket,
		Param:  "versioning",
		Action: "s3:GetBucketVersioning",
	})
	PutBucketVersioning = define(Operation{
		Name:   "PutBucketVersioning",
		Method: put,
		Level:  AtBucket,
		Param:  "versioning",
		Action: "s3:PutBucketVersioning",
		Body:   Document,
	})

	GetObjectLock = define(Operation{
		Name:   "GetObjectLockConfiguration",
		Method: get,
		Level:  AtBucket,
		Param:  "object-lock",
		Action: "s3:GetBucketObjectLockConfiguration",
	})
	PutObjectLock = define(Operation{
		Name:   "PutObjectLockConfiguration",
		Method: put,
		Level:  AtBucket,
		Param:  "object-lock",
		Action: "s3:PutBucketObjectLockConfiguration",
		Body:   Document,
	})
	GetObjectRetention = define(Operation{
		Name:      "GetObjectRetention",
		Method:    get,
		Level:     AtObject,
		Param:     "retention",
		Action:    "s3:GetObjectRetention",
		Versioned: true,
	})
	PutObjectRetention = define(Operation{
		Name:      "PutObjectRetention",
		Method:    put,
		Level:     AtObject,
		Param:     "retention",
		Action:    "s3:PutObjectRetention",
		Body:      Document,
		Versioned: true,
	})
	GetObjectLegalHold = define(Operation{
		Name:      "GetObjectLegalHold",
		Method:    get,
		Level:     AtObject,
		Param:     "legal-hold",
		Action:    "s3:GetObjectLegalHold",
		Versioned: true,
	})
	PutObjectLegalHold = define(Operation{
		Name:      "PutObjectLegalHold",
		Method:    put,
		Level:     AtObject,
		Param:     "legal-hold",
		Action:    "s3:PutObjectLegalHold",
		Body:      Document,
		Versioned: true,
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
		Names:    []string{"GetBucketAccelerateConfiguration", "PutBucketAccelerateConfiguration"},
		Document: "<AccelerateConfiguration></AccelerateConfiguration>",
		Note:     "requests can be sent to any node",
	},
	{
		Param:  "analytics",
		Action: "AnalyticsConfiguration",
		Names: []string{"GetBucketAnalyticsConfiguration", "PutBucketAnalyticsConfiguration",
			"DeleteBucketAnalyticsConfiguration"},
		Document: emptyListDocument("Analytics"),
		Note:     "analytics are not supported",
	},
	{
		Param:  "intelligent-tiering",
		Action: "IntelligentTieringConfiguration",
		Names: []string{"GetBucketIntelligentTieringConfiguration", "PutBucketIntelligentTieringConfiguration",
			"DeleteBucketIntelligentTieringConfiguration"},
		Document: emptyListDocument("IntelligentTiering"),
		Note:     "all objects are stored the same way",
	},
	{
		Param:  "inventory",
		Action: "InventoryConfiguration",
		Names: []string{"GetBucketInventoryConfiguration", "PutBucketInventoryConfiguration",
			"DeleteBucketInventoryConfiguration"},
		Document: emptyListDocument("Inventory"),
		Note:     "inventories are not supported: list the bucket instead",
	},
	{
		Param:    "logging",
		Action:   "BucketLogging",
		Names:    []string{"GetBucketLogging", "PutBucketLogging"},
		Document: "<BucketLoggingStatus></BucketLoggingStatus>",
		Note:     "access logs are not written to buckets",
	},
	{
		Param:  "metrics",
		Action: "MetricsConfiguration",
		Names: []string{"GetBucketMetricsConfiguration", "PutBucketMetricsConfiguration",
			"DeleteBucketMetricsConfiguration"},
		Document: emptyListDocument("Metrics"),
		Note:     "nodes export Prometheus metrics instead",
	},
	{
		Param:  "replication",
		Action: "ReplicationConfiguration",
		Names:  []string{"GetBucketReplication", "PutBucketReplication", "DeleteBucketReplication"},
		Code:   "ReplicationConfigurationNotFoundError",
		Note:   "operators configure bucket replication with `granary bucket replicate`",
	},
	{
		Param:    "requestPayment",
		Action:   "BucketRequestPayment",
		Names:    []string{"GetBucketRequestPayment", "PutBucketRequestPayment"},
		Document: "<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>",
		Note:     "there is no billing",
	},
}

// emptyListDocument returns the XML document for an empty list of configurations of the given kind.
func emptyListDocument(kind string) string {
	root := "ListBucket" + kind + "ConfigurationsResult>"
	return "<" + root + "<IsTruncated>false</IsTruncated></" + root
}
