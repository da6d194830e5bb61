package s3

import (
	"net/http"

	"granary/core/s3/policy"
)

// resourceLevel is the kind of resource that a request addresses: the service, a bucket or an object.
type resourceLevel uint8

const (
	atService resourceLevel = iota
	atBucket
	atObject
)

// String returns the level's name, as shown on the compatibility page.
func (l resourceLevel) String() string { return [...]string{"service", "bucket", "object", ""}[l&3] }

// opID identifies an implemented S3 operation. The zero value is opNone.
type opID uint8

const (
	opNone opID = iota
	opListBuckets
	opCreateBucket
	opHeadBucket
	opDeleteBucket
	opGetBucketLocation
	opGetBucketCors
	opPutBucketCors
	opDeleteBucketCors
	opGetBucketWebsite
	opPutBucketWebsite
	opDeleteBucketWebsite
	opListObjects
	opListObjectsV2
	opListObjectVersions
	opDeleteObjects
	opListMultipartUploads
	opGetObject
	opHeadObject
	opGetObjectAttributes
	opPutObject
	opPostObject
	opCopyObject
	opDeleteObject
	opCreateMultipartUpload
	opUploadPart
	opUploadPartCopy
	opCompleteMultipartUpload
	opAbortMultipartUpload
	opListParts
	opGetBucketSetting
	opPutBucketSetting
	opDeleteBucketSetting
	opGetObjectSetting
	opPutObjectSetting
	opDeleteObjectSetting
	opGetBucketPolicy
	opPutBucketPolicy
	opDeleteBucketPolicy
	opGetBucketPolicyStatus
	opGetPublicAccessBlock
	opPutPublicAccessBlock
	opDeletePublicAccessBlock
	opGetBucketAcl
	opPutBucketAcl
	opGetObjectAcl
	opPutObjectAcl
	opGetObjectTagging
	opPutObjectTagging
	opDeleteObjectTagging
	opGetBucketTagging
	opPutBucketTagging
	opDeleteBucketTagging
	opGetBucketLifecycle
	opPutBucketLifecycle
	opDeleteBucketLifecycle
	opGetBucketVersioning
	opPutBucketVersioning
	opGetObjectLock
	opPutObjectLock
	opGetObjectRetention
	opPutObjectRetention
	opGetObjectLegalHold
	opPutObjectLegalHold
	opCount
)

// operation describes an implemented S3 operation and its handler.
type operation struct {
	name   string
	method string
	at     resourceLevel
	action policy.Action // action that grants and policies must allow; see core/s3/policy/action.go
	writes bool          // the operation modifies stored state
	run    func(*call) error
}

// operations describes every implemented operation.
var operations = [opCount]operation{
	opListBuckets: {"ListBuckets", http.MethodGet, atService, policy.ListAllMyBuckets, false,
		(*call).listBuckets},
	opCreateBucket: {"CreateBucket", http.MethodPut, atBucket, policy.CreateBucket, true,
		(*call).createBucket},
	opHeadBucket: {"HeadBucket", http.MethodHead, atBucket, "s3:ListBucket", false, (*call).headBucket},
	opDeleteBucket: {"DeleteBucket", http.MethodDelete, atBucket, "s3:DeleteBucket", true,
		(*call).deleteBucket},
	opGetBucketLocation: {"GetBucketLocation", http.MethodGet, atBucket, "s3:GetBucketLocation", false,
		(*call).getBucketLocation},
	opGetBucketCors: {"GetBucketCors", http.MethodGet, atBucket, "s3:GetBucketCORS", false, (*call).getCORS},
	opPutBucketCors: {"PutBucketCors", http.MethodPut, atBucket, "s3:PutBucketCORS", true, (*call).putCORS},
	opDeleteBucketCors: {"DeleteBucketCors", http.MethodDelete, atBucket, "s3:PutBucketCORS", true,
		(*call).deleteCORS},
	opGetBucketWebsite: {"GetBucketWebsite", http.MethodGet, atBucket, "s3:GetBucketWebsite", false,
		(*call).getWebsite},
	opPutBucketWebsite: {"PutBucketWebsite", http.MethodPut, atBucket, "s3:PutBucketWebsite", true,
		(*call).putWebsite},
	opDeleteBucketWebsite: {"DeleteBucketWebsite", http.MethodDelete, atBucket, "s3:DeleteBucketWebsite",
		true, (*call).deleteWebsite},
	opListObjects: {"ListObjects", http.MethodGet, atBucket, "s3:ListBucket", false, (*call).listObjects},
	opListObjectsV2: {"ListObjectsV2", http.MethodGet, atBucket, "s3:ListBucket", false,
		(*call).listObjectsV2},
	opListObjectVersions: {"ListObjectVersions", http.MethodGet, atBucket, "s3:ListBucketVersions", false,
		(*call).listVersions},
	opDeleteObjects: {"DeleteObjects", http.MethodPost, atBucket, "s3:DeleteObject", true,
		(*call).deleteObjects},
	opListMultipartUploads: {"ListMultipartUploads", http.MethodGet, atBucket,
		"s3:ListBucketMultipartUploads", false,
		(*call).listUploads},
	opGetObject:  {"GetObject", http.MethodGet, atObject, "s3:GetObject", false, (*call).getObject},
	opHeadObject: {"HeadObject", http.MethodHead, atObject, "s3:GetObject", false, (*call).headObject},
	opGetObjectAttributes: {"GetObjectAttributes", http.MethodGet, atObject, "s3:GetObjectAttributes", false,
		(*call).getObjectAttributes},
	opPutObject:  {"PutObject", http.MethodPut, atObject, "s3:PutObject", true, (*call).putObject},
	opPostObject: {"PostObject", http.MethodPost, atBucket, "s3:PutObject", true, (*call).postObject},
	opCopyObject: {"CopyObject", http.MethodPut, atObject, "s3:PutObject", true, (*call).copyObject},
	opDeleteObject: {"DeleteObject", http.MethodDelete, atObject, "s3:DeleteObject", true,
		(*call).deleteObject},
	opCreateMultipartUpload: {"CreateMultipartUpload", http.MethodPost, atObject, "s3:PutObject", true,
		(*call).createUpload},
	opUploadPart: {"UploadPart", http.MethodPut, atObject, "s3:PutObject", true, (*call).uploadPart},
	opUploadPartCopy: {"UploadPartCopy", http.MethodPut, atObject, "s3:PutObject", true,
		(*call).uploadPartCopy},
	opCompleteMultipartUpload: {"CompleteMultipartUpload", http.MethodPost, atObject, "s3:PutObject", true,
		(*call).completeUpload},
	opAbortMultipartUpload: {"AbortMultipartUpload", http.MethodDelete, atObject, "s3:AbortMultipartUpload",
		true,
		(*call).abortUpload},
	opListParts: {"ListParts", http.MethodGet, atObject, "s3:ListMultipartUploadParts", false,
		(*call).listParts},
	opGetBucketPolicy: {"GetBucketPolicy", http.MethodGet, atBucket, policy.GetBucketPolicy, false,
		(*call).getPolicy},
	opPutBucketPolicy: {"PutBucketPolicy", http.MethodPut, atBucket, policy.PutBucketPolicy, true,
		(*call).putPolicy},
	opDeleteBucketPolicy: {"DeleteBucketPolicy", http.MethodDelete, atBucket, policy.DeleteBucketPolicy, true,
		(*call).deletePolicy},
	opGetBucketPolicyStatus: {"GetBucketPolicyStatus", http.MethodGet, atBucket, "s3:GetBucketPolicyStatus",
		false, (*call).getPolicyStatus},
	opGetPublicAccessBlock: {"GetPublicAccessBlock", http.MethodGet, atBucket,
		"s3:GetBucketPublicAccessBlock", false, (*call).getPublicAccessBlock},
	opPutPublicAccessBlock: {"PutPublicAccessBlock", http.MethodPut, atBucket,
		"s3:PutBucketPublicAccessBlock", true, (*call).putPublicAccessBlock},
	opDeletePublicAccessBlock: {"DeletePublicAccessBlock", http.MethodDelete, atBucket,
		"s3:PutBucketPublicAccessBlock", true, (*call).deletePublicAccessBlock},
	opGetBucketAcl: {"GetBucketAcl", http.MethodGet, atBucket, "s3:GetBucketAcl", false, (*call).getACL},
	opPutBucketAcl: {"PutBucketAcl", http.MethodPut, atBucket, "s3:PutBucketAcl", true, (*call).putACL},
	opGetObjectAcl: {"GetObjectAcl", http.MethodGet, atObject, "s3:GetObjectAcl", false, (*call).getACL},
	opPutObjectAcl: {"PutObjectAcl", http.MethodPut, atObject, "s3:PutObjectAcl", true, (*call).putACL},
	opGetObjectTagging: {"GetObjectTagging", get, atObject, "s3:GetObjectTagging", false,
		(*call).getObjectTags},
	opPutObjectTagging: {"PutObjectTagging", put, atObject, "s3:PutObjectTagging", true,
		(*call).putObjectTags},
	opDeleteObjectTagging: {"DeleteObjectTagging", del, atObject, "s3:DeleteObjectTagging", true,
		(*call).deleteObjectTags},
	opGetBucketTagging: {"GetBucketTagging", get, atBucket, "s3:GetBucketTagging", false,
		(*call).getBucketTags},
	opPutBucketTagging: {"PutBucketTagging", put, atBucket, "s3:PutBucketTagging", true,
		(*call).putBucketTags},
	opDeleteBucketTagging: {"DeleteBucketTagging", del, atBucket, "s3:PutBucketTagging", true,
		(*call).deleteBucketTags},
	opGetBucketLifecycle: {"GetBucketLifecycleConfiguration", get, atBucket, "s3:GetLifecycleConfiguration",
		false, (*call).getLifecycle},
	opPutBucketLifecycle: {"PutBucketLifecycleConfiguration", put, atBucket, "s3:PutLifecycleConfiguration",
		true, (*call).putLifecycle},
	opDeleteBucketLifecycle: {"DeleteBucketLifecycle", del, atBucket, "s3:PutLifecycleConfiguration", true,
		(*call).deleteLifecycle},
	opGetBucketVersioning: {"GetBucketVersioning", http.MethodGet, atBucket, "s3:GetBucketVersioning", false,
		(*call).getVersioning},
	opPutBucketVersioning: {"PutBucketVersioning", http.MethodPut, atBucket, "s3:PutBucketVersioning", true,
		(*call).putVersioning},
	opGetObjectLock: {"GetObjectLockConfiguration", get, atBucket, "s3:GetBucketObjectLockConfiguration",
		false, (*call).getObjectLock},
	opPutObjectLock: {"PutObjectLockConfiguration", put, atBucket, "s3:PutBucketObjectLockConfiguration",
		true, (*call).putObjectLock},
	opGetObjectRetention: {"GetObjectRetention", get, atObject, "s3:GetObjectRetention", false,
		(*call).getRetention},
	opPutObjectRetention: {"PutObjectRetention", put, atObject, "s3:PutObjectRetention", true,
		(*call).putRetention},
	opGetObjectLegalHold: {"GetObjectLegalHold", get, atObject, "s3:GetObjectLegalHold", false,
		(*call).getLegalHold},
	opPutObjectLegalHold: {"PutObjectLegalHold", put, atObject, "s3:PutObjectLegalHold", true,
		(*call).putLegalHold},

	// The names and actions of these operations come from fixedSettings.
	opGetBucketSetting:    {"GetBucketSetting", get, atBucket, "", false, (*call).getSetting},
	opPutBucketSetting:    {"PutBucketSetting", put, atBucket, "", true, (*call).putSetting},
	opDeleteBucketSetting: {"DeleteBucketSetting", del, atBucket, "", true, (*call).deleteSetting},
	opGetObjectSetting:    {"GetObjectSetting", get, atObject, "", false, (*call).getSetting},
	opPutObjectSetting:    {"PutObjectSetting", put, atObject, "", true, (*call).putSetting},
	opDeleteObjectSetting: {"DeleteObjectSetting", del, atObject, "", true, (*call).deleteSetting},
}

// opSet is a set of operations, as a bit mask indexed by opID.
type opSet uint64

// opsOf returns the set of the given operations.
func opsOf(ids ...opID) (set opSet) {
	for _, id := range ids {
		set |= 1 << id
	}
	return set
}

// has reports whether an operation is in the set.
func (o opSet) has(id opID) bool { return o&(1<<id) != 0 }

// Operation sets used in the header and parameter rules.
const everyOp opSet = 1<<opCount - 2

var (
	opsReadObject = opsOf(opGetObject, opHeadObject)
	// opsStoreHeaders are the operations that store headers with an object.
	opsStoreHeaders = opsOf(opPutObject, opPostObject, opCopyObject, opCreateMultipartUpload)
	opsWrite        = opsOf(opCreateBucket, opDeleteBucket, opPutBucketCors, opDeleteBucketCors,
		opPutBucketWebsite, opDeleteBucketWebsite, opPutBucketPolicy, opDeleteBucketPolicy,
		opPutPublicAccessBlock, opDeletePublicAccessBlock, opPutBucketVersioning, opDeleteObjects,
		opDeleteObject,
		opCompleteMultipartUpload, opAbortMultipartUpload, opDeleteBucketSetting, opDeleteObjectSetting) |
		opsStoreHeaders | opsPart | opsPutSetting | opsPutACL | opsPutTags | opsPutLock |
		opsOf(opDeleteObjectTagging, opDeleteBucketTagging, opPutBucketLifecycle, opDeleteBucketLifecycle)
	opsPutTags  = opsOf(opPutObjectTagging, opPutBucketTagging)
	opsPutLock  = opsOf(opPutObjectLock, opPutObjectRetention, opPutObjectLegalHold)
	opsPutACL   = opsOf(opPutBucketAcl, opPutObjectAcl)
	opsContent  = opsOf(opPutObject, opPostObject, opUploadPart) // the body is object data
	opsDelete   = opsOf(opDeleteObject, opDeleteObjects)
	opsDocument = opsOf(opCreateBucket, opPutBucketCors, opPutBucketWebsite, // the body is a document with digests
		opPutBucketLifecycle, opPutBucketPolicy, opPutPublicAccessBlock, opPutBucketVersioning,
		opDeleteObjects) | opsPutSetting | opsPutACL | opsPutTags | opsPutLock
	opsCopy   = opsOf(opCopyObject, opUploadPartCopy)
	opsPart   = opsOf(opUploadPart, opUploadPartCopy)
	opsUpload = opsPart | opsOf(opCompleteMultipartUpload, opAbortMultipartUpload, opListParts)
	opsList   = opsOf(opListObjects, opListObjectsV2, opListObjectVersions, opListMultipartUploads)

	opsPutSetting    = opsOf(opPutBucketSetting, opPutObjectSetting)
	opsObjectSetting = opsOf(opGetObjectSetting, opPutObjectSetting, opDeleteObjectSetting)
	opsSetting       = opsObjectSetting | opsPutSetting | opsOf(opGetBucketSetting, opDeleteBucketSetting)
	opsVersion       = opsReadObject | opsObjectSetting | opsOf(opDeleteObject, opGetObjectAttributes,
		opGetObjectAcl, opPutObjectAcl, opGetObjectTagging, opPutObjectTagging, opDeleteObjectTagging,
		opGetObjectRetention, opPutObjectRetention, opGetObjectLegalHold, opPutObjectLegalHold)
	opsConditional = opsReadObject | opsOf(opGetObjectAttributes)
	// opsIfNoneMatch and opsIfMatch are the writes that can be conditional on the existing object.
	opsIfNoneMatch = opsOf(opPutObject, opCopyObject, opCompleteMultipartUpload)
	opsIfMatch     = opsIfNoneMatch | opsOf(opDeleteObject)
	// opsCustomerKey are the operations that accept an SSE-C key, because they write or read object data or
	// its checksums.
	opsCustomerKey = opsConditional | opsStoreHeaders | opsPart | opsOf(opCompleteMultipartUpload)
)
