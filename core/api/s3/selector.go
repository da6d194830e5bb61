package s3

import (
	"net/http"
	"slices"
)

// subresourceRoute maps a sub-resource query parameter such as ?cors, a resource level and an HTTP method to
// an S3 operation.
type subresourceRoute struct {
	param  string
	at     resourceLevel
	method string
	op     opID   // opNone if the operation is not implemented
	name   string // operation name, if it differs from the name of op
}

// subresourceRoutes lists every sub-resource parameter of S3, such as ?cors. A parameter used with an
// unlisted resource level or method is rejected.
var subresourceRoutes = slices.Concat(settingRoutes, []subresourceRoute{
	{"location", atBucket, get, opGetBucketLocation, ""},
	{"object-lock", atBucket, get, opGetObjectLock, ""},
	{"object-lock", atBucket, put, opPutObjectLock, ""},
	{"retention", atObject, get, opGetObjectRetention, ""},
	{"retention", atObject, put, opPutObjectRetention, ""},
	{"legal-hold", atObject, get, opGetObjectLegalHold, ""},
	{"legal-hold", atObject, put, opPutObjectLegalHold, ""},
	{"cors", atBucket, get, opGetBucketCors, ""},
	{"cors", atBucket, put, opPutBucketCors, ""},
	{"cors", atBucket, del, opDeleteBucketCors, ""},
	{"website", atBucket, get, opGetBucketWebsite, ""},
	{"website", atBucket, put, opPutBucketWebsite, ""},
	{"website", atBucket, del, opDeleteBucketWebsite, ""},
	{"list-type", atBucket, get, opListObjectsV2, ""},
	{"uploads", atBucket, get, opListMultipartUploads, ""},
	{"delete", atBucket, post, opDeleteObjects, ""},
	{"uploads", atObject, post, opCreateMultipartUpload, ""},
	{"uploadId", atObject, put, opUploadPart, ""},
	{"uploadId", atObject, post, opCompleteMultipartUpload, ""},
	{"uploadId", atObject, del, opAbortMultipartUpload, ""},
	{"uploadId", atObject, get, opListParts, ""},

	{"abac", atBucket, get, opNone, "GetBucketAbac"},
	{"abac", atBucket, put, opNone, "PutBucketAbac"},
	{"acl", atBucket, get, opGetBucketAcl, ""},
	{"acl", atBucket, put, opPutBucketAcl, ""},
	{"acl", atObject, get, opGetObjectAcl, ""},
	{"acl", atObject, put, opPutObjectAcl, ""},
	{"annotation", atObject, get, opListObjectAnnotations, ""},
	{"annotation", atObject, put, opNone, "PutObjectAnnotation"},
	{"annotation", atObject, del, opNone, "DeleteObjectAnnotation"},
	{"annotationName", atObject, get, opNone, "GetObjectAnnotation"}, // distinguishes it from the listing
	{"annotationName", atObject, put, opNone, "PutObjectAnnotation"},
	{"annotationName", atObject, del, opNone, "DeleteObjectAnnotation"},
	{"attributes", atObject, get, opGetObjectAttributes, ""},
	{"default-storage-class", atBucket, get, opNone, "GetBucketDefaultStorageClass"},
	{"default-storage-class", atBucket, put, opNone, "PutBucketDefaultStorageClass"},
	{"encryption", atObject, put, opNone, "UpdateObjectEncryption"},
	{"lifecycle", atBucket, get, opGetBucketLifecycle, ""},
	{"lifecycle", atBucket, put, opPutBucketLifecycle, ""},
	{"lifecycle", atBucket, del, opDeleteBucketLifecycle, ""},
	{"metadataAnnotationTable", atBucket, put, opNone, "UpdateBucketMetadataAnnotationTableConfiguration"},
	{"metadataConfiguration", atBucket, get, opNone, "GetBucketMetadataConfiguration"},
	{"metadataConfiguration", atBucket, post, opNone, "CreateBucketMetadataConfiguration"},
	{"metadataConfiguration", atBucket, del, opNone, "DeleteBucketMetadataConfiguration"},
	{"metadataInventoryTable", atBucket, put, opNone, "UpdateBucketMetadataInventoryTableConfiguration"},
	{"metadataJournalTable", atBucket, put, opNone, "UpdateBucketMetadataJournalTableConfiguration"},
	{"metadataTable", atBucket, get, opNone, "GetBucketMetadataTableConfiguration"},
	{"metadataTable", atBucket, post, opNone, "CreateBucketMetadataTableConfiguration"},
	{"metadataTable", atBucket, del, opNone, "DeleteBucketMetadataTableConfiguration"},
	{"part", atObject, get, opNone, "GetPart"},
	{"policy", atBucket, get, opGetBucketPolicy, ""},
	{"policy", atBucket, put, opPutBucketPolicy, ""},
	{"policy", atBucket, del, opDeleteBucketPolicy, ""},
	{"policyStatus", atBucket, get, opGetBucketPolicyStatus, ""},
	{"publicAccessBlock", atBucket, get, opGetPublicAccessBlock, ""},
	{"publicAccessBlock", atBucket, put, opPutPublicAccessBlock, ""},
	{"publicAccessBlock", atBucket, del, opDeletePublicAccessBlock, ""},
	{"renameObject", atObject, put, opNone, "RenameObject"},
	{"restore", atObject, post, opRestoreObject, ""},
	{"select", atObject, post, opNone, "SelectObjectContent"},
	{"session", atBucket, get, opNone, "CreateSession"},
	{"tagging", atBucket, get, opGetBucketTagging, ""},
	{"tagging", atBucket, put, opPutBucketTagging, ""},
	{"tagging", atBucket, del, opDeleteBucketTagging, ""},
	{"tagging", atObject, get, opGetObjectTagging, ""},
	{"tagging", atObject, put, opPutObjectTagging, ""},
	{"tagging", atObject, del, opDeleteObjectTagging, ""},
	{"torrent", atObject, get, opNone, "GetObjectTorrent"},
	{"versioning", atBucket, get, opGetBucketVersioning, ""},
	{"versioning", atBucket, put, opPutBucketVersioning, ""},
	{"versions", atBucket, get, opListObjectVersions, ""},
	{"x-granary-zip", atBucket, get, opDownloadZip, ""},
	{"x-granary-zip", atBucket, post, opDownloadZip, ""}, // with a selection in the body
})

const (
	get  = http.MethodGet
	put  = http.MethodPut
	post = http.MethodPost
	del  = http.MethodDelete
)

// routesByParam indexes subresourceRoutes by query parameter name.
var routesByParam = func() map[string][]subresourceRoute {
	m := make(map[string][]subresourceRoute, len(subresourceRoutes))
	for _, s := range subresourceRoutes {
		m[s.param] = append(m[s.param], s)
	}
	return m
}()
