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
	opListObjectAnnotations
	opRestoreObject
	opDownloadZip
	opCount
)

// operation describes an implemented S3 operation and its handler.
type operation struct {
	name   string
	method string
	at     resourceLevel
	action policy.Action // action that grants and policies must allow; see core/s3/policy/action.go
	writes bool          // the operation modifies stored state
	run    func(*request) error
}

// operations describes every implemented operation.
var operations = [opCount]operation{
	opListBuckets: {"ListBuckets", http.MethodGet, atService, policy.ListAllMyBuckets, false,
		(*request).listBuckets},
	opCreateBucket: {"CreateBucket", http.MethodPut, atBucket, policy.CreateBucket, true,
		(*request).createBucket},
	opHeadBucket: {"HeadBucket", http.MethodHead, atBucket, "s3:ListBucket", false, (*request).headBucket},
	opDeleteBucket: {"DeleteBucket", http.MethodDelete, atBucket, "s3:DeleteBucket", true,
		(*request).deleteBucket},
	opGetBucketLocation: {"GetBucketLocation", http.MethodGet, atBucket, "s3:GetBucketLocation", false,
		(*request).getBucketLocation},
	opGetBucketCors: {"GetBucketCors", http.MethodGet, atBucket, "s3:GetBucketCORS", false, (*request).getCORS},
	opPutBucketCors: {"PutBucketCors", http.MethodPut, atBucket, "s3:PutBucketCORS", true, (*request).putCORS},
	opDeleteBucketCors: {"DeleteBucketCors", http.MethodDelete, atBucket, "s3:PutBucketCORS", true,
		(*request).deleteCORS},
	opGetBucketWebsite: {"GetBucketWebsite", http.MethodGet, atBucket, "s3:GetBucketWebsite", false,
		(*request).getWebsite},
	opPutBucketWebsite: {"PutBucketWebsite", http.MethodPut, atBucket, "s3:PutBucketWebsite", true,
		(*request).putWebsite},
	opDeleteBucketWebsite: {"DeleteBucketWebsite", http.MethodDelete, atBucket, "s3:DeleteBucketWebsite",
		true, (*request).deleteWebsite},
	opListObjects: {"ListObjects", http.MethodGet, atBucket, "s3:ListBucket", false, (*request).listObjects},
	opListObjectsV2: {"ListObjectsV2", http.MethodGet, atBucket, "s3:ListBucket", false,
		(*request).listObjectsV2},
	opListObjectVersions: {"ListObjectVersions", http.MethodGet, atBucket, "s3:ListBucketVersions", false,
		(*request).listVersions},
	opDeleteObjects: {"DeleteObjects", http.MethodPost, atBucket, "s3:DeleteObject", true,
		(*request).deleteObjects},
	opListMultipartUploads: {"ListMultipartUploads", http.MethodGet, atBucket,
		"s3:ListBucketMultipartUploads", false,
		(*request).listUploads},
	opGetObject:  {"GetObject", http.MethodGet, atObject, "s3:GetObject", false, (*request).getObject},
	opHeadObject: {"HeadObject", http.MethodHead, atObject, "s3:GetObject", false, (*request).headObject},
	opGetObjectAttributes: {"GetObjectAttributes", http.MethodGet, atObject, "s3:GetObjectAttributes", false,
		(*request).getObjectAttributes},
	opPutObject:  {"PutObject", http.MethodPut, atObject, "s3:PutObject", true, (*request).putObject},
	opPostObject: {"PostObject", http.MethodPost, atBucket, "s3:PutObject", true, (*request).postObject},
	opCopyObject: {"CopyObject", http.MethodPut, atObject, "s3:PutObject", true, (*request).copyObject},
	opDeleteObject: {"DeleteObject", http.MethodDelete, atObject, "s3:DeleteObject", true,
		(*request).deleteObject},
	opCreateMultipartUpload: {"CreateMultipartUpload", http.MethodPost, atObject, "s3:PutObject", true,
		(*request).createUpload},
	opUploadPart: {"UploadPart", http.MethodPut, atObject, "s3:PutObject", true, (*request).uploadPart},
	opUploadPartCopy: {"UploadPartCopy", http.MethodPut, atObject, "s3:PutObject", true,
		(*request).uploadPartCopy},
	opCompleteMultipartUpload: {"CompleteMultipartUpload", http.MethodPost, atObject, "s3:PutObject", true,
		(*request).completeUpload},
	opAbortMultipartUpload: {"AbortMultipartUpload", http.MethodDelete, atObject, "s3:AbortMultipartUpload",
		true,
		(*request).abortUpload},
	opListParts: {"ListParts", http.MethodGet, atObject, "s3:ListMultipartUploadParts", false,
		(*request).listParts},
	opGetBucketPolicy: {"GetBucketPolicy", http.MethodGet, atBucket, policy.GetBucketPolicy, false,
		(*request).getPolicy},
	opPutBucketPolicy: {"PutBucketPolicy", http.MethodPut, atBucket, policy.PutBucketPolicy, true,
		(*request).putPolicy},
	opDeleteBucketPolicy: {"DeleteBucketPolicy", http.MethodDelete, atBucket, policy.DeleteBucketPolicy, true,
		(*request).deletePolicy},
	opGetBucketPolicyStatus: {"GetBucketPolicyStatus", http.MethodGet, atBucket, "s3:GetBucketPolicyStatus",
		false, (*request).getPolicyStatus},
	opGetPublicAccessBlock: {"GetPublicAccessBlock", http.MethodGet, atBucket,
		"s3:GetBucketPublicAccessBlock", false, (*request).getPublicAccessBlock},
	opPutPublicAccessBlock: {"PutPublicAccessBlock", http.MethodPut, atBucket,
		"s3:PutBucketPublicAccessBlock", true, (*request).putPublicAccessBlock},
	opDeletePublicAccessBlock: {"DeletePublicAccessBlock", http.MethodDelete, atBucket,
		"s3:PutBucketPublicAccessBlock", true, (*request).deletePublicAccessBlock},
	opGetBucketAcl: {"GetBucketAcl", http.MethodGet, atBucket, "s3:GetBucketAcl", false, (*request).getACL},
	opPutBucketAcl: {"PutBucketAcl", http.MethodPut, atBucket, "s3:PutBucketAcl", true, (*request).putACL},
	opGetObjectAcl: {"GetObjectAcl", http.MethodGet, atObject, "s3:GetObjectAcl", false, (*request).getACL},
	opPutObjectAcl: {"PutObjectAcl", http.MethodPut, atObject, "s3:PutObjectAcl", true, (*request).putACL},
	opGetObjectTagging: {"GetObjectTagging", get, atObject, "s3:GetObjectTagging", false,
		(*request).getObjectTags},
	opPutObjectTagging: {"PutObjectTagging", put, atObject, "s3:PutObjectTagging", true,
		(*request).putObjectTags},
	opDeleteObjectTagging: {"DeleteObjectTagging", del, atObject, "s3:DeleteObjectTagging", true,
		(*request).deleteObjectTags},
	opGetBucketTagging: {"GetBucketTagging", get, atBucket, "s3:GetBucketTagging", false,
		(*request).getBucketTags},
	opPutBucketTagging: {"PutBucketTagging", put, atBucket, "s3:PutBucketTagging", true,
		(*request).putBucketTags},
	opDeleteBucketTagging: {"DeleteBucketTagging", del, atBucket, "s3:PutBucketTagging", true,
		(*request).deleteBucketTags},
	opGetBucketLifecycle: {"GetBucketLifecycleConfiguration", get, atBucket, "s3:GetLifecycleConfiguration",
		false, (*request).getLifecycle},
	opPutBucketLifecycle: {"PutBucketLifecycleConfiguration", put, atBucket, "s3:PutLifecycleConfiguration",
		true, (*request).putLifecycle},
	opDeleteBucketLifecycle: {"DeleteBucketLifecycle", del, atBucket, "s3:PutLifecycleConfiguration", true,
		(*request).deleteLifecycle},
	opGetBucketVersioning: {"GetBucketVersioning", http.MethodGet, atBucket, "s3:GetBucketVersioning", false,
		(*request).getVersioning},
	opPutBucketVersioning: {"PutBucketVersioning", http.MethodPut, atBucket, "s3:PutBucketVersioning", true,
		(*request).putVersioning},
	opGetObjectLock: {"GetObjectLockConfiguration", get, atBucket, "s3:GetBucketObjectLockConfiguration",
		false, (*request).getObjectLock},
	opPutObjectLock: {"PutObjectLockConfiguration", put, atBucket, "s3:PutBucketObjectLockConfiguration",
		true, (*request).putObjectLock},
	opGetObjectRetention: {"GetObjectRetention", get, atObject, "s3:GetObjectRetention", false,
		(*request).getRetention},
	opPutObjectRetention: {"PutObjectRetention", put, atObject, "s3:PutObjectRetention", true,
		(*request).putRetention},
	opGetObjectLegalHold: {"GetObjectLegalHold", get, atObject, "s3:GetObjectLegalHold", false,
		(*request).getLegalHold},
	opPutObjectLegalHold: {"PutObjectLegalHold", put, atObject, "s3:PutObjectLegalHold", true,
		(*request).putLegalHold},
	opListObjectAnnotations: {"ListObjectAnnotations", get, atObject, "s3:ListObjectAnnotations", false,
		(*request).listAnnotations},
	opRestoreObject: {"RestoreObject", post, atObject, "s3:RestoreObject", true, (*request).restoreObject},
	opDownloadZip:   {"DownloadZip", get, atBucket, "s3:ListBucket", false, nil}, // zip.go sets the handler

	// The entries of settingOps are derived from these three.
	opGetBucketSetting:    {"GetBucketSetting", get, atBucket, "", false, (*request).getFixedSetting},
	opPutBucketSetting:    {"PutBucketSetting", put, atBucket, "", true, (*request).putFixedSetting},
	opDeleteBucketSetting: {"DeleteBucketSetting", del, atBucket, "", true, (*request).deleteFixedSetting},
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
		opPutPublicAccessBlock, opDeletePublicAccessBlock, opPutBucketVersioning, opDeleteObjects, opDeleteObject,
		opCompleteMultipartUpload, opAbortMultipartUpload, opDeleteBucketSetting, opRestoreObject) |
		opsStoreHeaders | opsPart | opsPutSetting | opsPutACL | opsPutTags | opsPutLock |
		opsOf(opDeleteObjectTagging, opDeleteBucketTagging, opPutBucketLifecycle, opDeleteBucketLifecycle)
	opsPutTags  = opsOf(opPutObjectTagging, opPutBucketTagging)
	opsPutLock  = opsOf(opPutObjectLock, opPutObjectRetention, opPutObjectLegalHold)
	opsPutACL   = opsOf(opPutBucketAcl, opPutObjectAcl)
	opsContent  = opsOf(opPutObject, opPostObject, opUploadPart) // the body is object data
	opsDelete   = opsOf(opDeleteObject, opDeleteObjects)
	opsDocument = opsOf(opCreateBucket, opPutBucketCors, opPutBucketWebsite, // the body is a document with digests
		opPutBucketLifecycle, opPutBucketPolicy, opPutPublicAccessBlock, opPutBucketVersioning,
		opDeleteObjects, opRestoreObject) | opsPutSetting | opsPutACL | opsPutTags | opsPutLock
	opsCopy   = opsOf(opCopyObject, opUploadPartCopy)
	opsPart   = opsOf(opUploadPart, opUploadPartCopy)
	opsUpload = opsPart | opsOf(opCompleteMultipartUpload, opAbortMultipartUpload, opListParts)
	opsList   = opsOf(opListObjects, opListObjectsV2, opListObjectVersions, opListMultipartUploads)

	// opsACLHeaders are the operations that accept an ACL in their headers.
	opsACLHeaders = opsStoreHeaders | opsPutACL | opsOf(opCreateBucket)

	opsPutSetting = opsOf(opPutBucketSetting)
	opsSetting    = opsPutSetting | opsOf(opGetBucketSetting, opDeleteBucketSetting)
	opsVersion    = opsReadObject | opsOf(opDeleteObject, opGetObjectAttributes, opRestoreObject,
		opGetObjectAcl, opPutObjectAcl, opGetObjectTagging, opPutObjectTagging, opDeleteObjectTagging,
		opGetObjectRetention, opPutObjectRetention, opGetObjectLegalHold, opPutObjectLegalHold, opListObjectAnnotations)
	opsConditional = opsReadObject | opsOf(opGetObjectAttributes)
	// opsIfNoneMatch and opsIfMatch are the writes that can be conditional on the existing object.
	opsIfNoneMatch = opsOf(opPutObject, opCopyObject, opCompleteMultipartUpload)
	opsIfMatch     = opsIfNoneMatch | opsOf(opDeleteObject)
	// opsCustomerKey are the operations that accept an SSE-C key, because they write or read object data or
	// its checksums.
	opsCustomerKey = opsConditional | opsStoreHeaders | opsPart | opsOf(opCompleteMultipartUpload)
)
