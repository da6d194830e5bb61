package s3

import (
	"net/http"
	"strings"

	"granary/core/store/object"
)

// verdict says how a header or parameter is handled.
type verdict uint8

const (
	used     verdict = iota + 1 // it has S3's meaning
	harmless                    // it changes nothing, here or at S3
	fixed                       // accepted with values that ask for the fixed behaviour, refused with others
	refused                     // the request fails and says why
)

// String returns the verdict's name for the documentation.
func (v verdict) String() string {
	return [...]string{"", "used", "harmless", "accepted with", "refused"}[v]
}

// rule is one row of the table of headers or of parameters. Of several rows with one name the first that
// applies to the operation counts. If none does, the name is unknown there.
type rule struct {
	name    string // as S3 writes it; a final * stands for any rest
	ops     ops
	verdict verdict
	values  []string // fixed only
	code    string   // S3 code of the refusal, NotImplemented when empty
	note    string   // for the documentation and, when refused, for the client
}

const everyOther = everyOp

// headerRules says how headers are handled. A header that is not here is harmless: clients send telemetry,
// hints and versions under new names at any time. So every header that is known to change the stored data,
// its access or its deletion has a row here. Parameters named x-amz-* are looked up here too, since presigned
// URLs carry headers that way.
var headerRules = []rule{
	{"Authorization", everyOp, used, nil, "", "Signature Version 4; Version 2 if the settings say so"},
	{"Host", everyOp, used, nil, "", "bucket of virtual-host style"},
	{"Date", everyOp, used, nil, "", "time of signing, without x-amz-date"},
	{"Content-Length", everyOp, used, nil, "", ""},
	{"Transfer-Encoding", everyOp, used, nil, "", ""},
	{"Expect", everyOp, used, nil, "", "100-continue is sent when the body is read, after all other checks"},
	{"x-amz-date", everyOp, used, nil, "", ""},
	{"x-amz-content-sha256", everyOp, used, nil, "", "every mode of Signature Version 4"},
	{"x-amz-security-token", everyOp, refused, nil, "InvalidToken", "there are no temporary credentials"},
	{"x-amz-s3session-token", everyOp, refused, nil, "InvalidToken", "there are no sessions"},

	{"Content-MD5", opsContent | opsDocument | opsOf(opCompleteMultipartUpload), used, nil, "", "checked"},
	{"x-amz-decoded-content-length", everyOp, used, nil, "", "length of a chunked body"},
	{"x-amz-trailer", opsContent | opsDocument, used, nil, "", "one x-amz-checksum-* field"},
	{"x-amz-sdk-checksum-algorithm", opsContent | opsDocument, used, nil, "", "must be the one that is sent"},
	{"x-amz-checksum-mode", opsReadObject, used, nil, "", "ENABLED returns the checksums of whole objects"},
	{"x-amz-checksum-algorithm", opsOf(opCreateMultipartUpload, opCopyObject, opPutObject, opPostObject),
		used, nil, "", "of the checksum that is kept; CRC64NVME where none is named"},
	{"x-amz-checksum-algorithm", opsOf(opUploadPart) | opsDocument, harmless, nil, "",
		"the checksum itself says it"},
	{"x-amz-checksum-type", opsOf(opCreateMultipartUpload, opCompleteMultipartUpload), used, nil, "", ""},
	{"x-amz-checksum-type", opsOf(opPutObject), fixed, []string{"FULL_OBJECT"}, "",
		"the type of plain objects"},
	{"x-amz-checksum-type", opsOf(opUploadPart), harmless, nil, "", "the upload says it"},
	{"x-amz-checksum-*", opsContent | opsDocument, used, nil, "", "checked and kept: crc32, crc32c, " +
		"crc64nvme, sha1, sha256, sha512, md5, xxhash64, xxhash3, xxhash128"},
	{"x-amz-checksum-*", opsOf(opCompleteMultipartUpload), used, nil, "", "of the whole object"},
	{"x-amz-mp-object-size", opsOf(opCompleteMultipartUpload), used, nil, "", "checked"},

	{"Content-Type", opsKeep, used, nil, "", "kept with the object"},
	{"Content-Encoding", opsKeep, used, nil, "", "kept without aws-chunked"},
	{"Cache-Control", opsKeep, used, nil, "", "kept with the object"},
	{"Content-Disposition", opsKeep, used, nil, "", "kept with the object"},
	{"Content-Language", opsKeep, used, nil, "", "kept with the object"},
	{"Expires", opsKeep, used, nil, "", "kept with the object"},
	{"x-amz-meta-*", opsKeep, used, nil, "", "kept with the object, 2 KiB together"},
	{"x-amz-meta-*", opsPart, refused, nil, "InvalidArgument", "metadata belongs to a whole object"},

	{"Range", opsReadObject, used, nil, "", "one range; several are answered with the whole object"},
	{"If-Range", opsReadObject, used, nil, "", ""},
	{"If-Match", opsConditional, used, nil, "", ""},
	{"If-None-Match", opsConditional, used, nil, "", ""},
	{"If-Modified-Since", opsConditional, used, nil, "", ""},
	{"If-Unmodified-Since", opsConditional, used, nil, "", ""},
	{"If-Match", opsIfMatch, used, nil, "", "one ETag, or *; needs the right to read the object, too"},
	{"If-None-Match", opsIfNoneMatch, fixed, []string{"*"}, "", "writes only if there is no object"},
	{"amz-sdk-invocation-id", opsIfMatch, used, nil, "", "tells a retry of a conditional write from others"},
	{"If-Match", opsWrite, refused, nil, "", "it has no conditions"},
	{"If-None-Match", opsWrite, refused, nil, "", "it has no such condition"},
	{"If-Modified-Since", opsWrite, refused, nil, "", "writes have no conditions on time"},
	{"If-Unmodified-Since", opsWrite, refused, nil, "", "writes have no conditions on time"},
	{"x-amz-if-match-*", opsWrite, refused, nil, "", "S3 has it for directory buckets only"},

	{"x-amz-copy-source", opsCopy, used, nil, "",
		"bucket/key, escaped; with ?versionId=… or without"},
	{"x-amz-copy-source-range", opsOf(opUploadPartCopy), used, nil, "", "bytes=first-last"},
	{"x-amz-copy-source-if-match", opsCopy, used, nil, "", ""},
	{"x-amz-copy-source-if-none-match", opsCopy, used, nil, "", ""},
	{"x-amz-copy-source-if-modified-since", opsCopy, used, nil, "", ""},
	{"x-amz-copy-source-if-unmodified-since", opsCopy, used, nil, "", ""},
	{"x-amz-copy-source-server-side-encryption-customer-*", opsCopy, used, nil, "",
		"the customer's key of the source"},
	{"x-amz-copy-source*", opsOf(opPostObject), refused, nil, "InvalidArgument",
		"a form brings its own content"},
	{"x-amz-metadata-directive", opsOf(opCopyObject), used, nil, "",
		"COPY takes the source's metadata and, as S3 does, none of the request's; REPLACE the request's"},
	{"x-amz-tagging-directive", opsOf(opCopyObject), used, nil, "",
		"COPY takes the source's tags, whatever becomes of its metadata; REPLACE the request's"},

	{"x-amz-expected-bucket-owner", everyOp ^ opsOf(opListBuckets, opCreateBucket), used, nil, "",
		"an access key id: the bucket's owner"},
	{"x-amz-source-expected-bucket-owner", opsCopy, used, nil, "",
		"an access key id: the owner of the source"},
	{"x-granary-consistency", everyOp ^ opsOf(opListBuckets, opCreateBucket), used, nil, "",
		"read-after-write, monotonic or eventual; else the bucket's level"},
	{"x-granary-read-through", everyOp, used, nil, "", "off: answer without the source of an import"},
	{"x-amz-request-payer", everyOp, harmless, nil, "", "nobody pays"},
	{"x-amz-acl", opsKeep | opsOf(opCreateBucket, opPutBucketAcl, opPutObjectAcl), used, nil, "",
		"private and bucket-owner-*; public-read and the like where the policy makes it so already"},
	{"x-amz-grant-*", opsKeep | opsOf(opCreateBucket, opPutBucketAcl, opPutObjectAcl), refused, nil,
		"AccessControlListNotSupported", "access is by grants on buckets and by policies"},
	{"x-amz-object-ownership", opsOf(opCreateBucket), fixed, []string{"BucketOwnerEnforced"}, "", ""},
	{"x-amz-bucket-object-lock-enabled", opsOf(opCreateBucket), used, nil, "",
		"true enables object lock, and versioning; the key needs the right to enable object lock"},
	{"x-amz-bucket-namespace", opsOf(opCreateBucket), fixed, []string{"global"}, "", ""},
	{"x-amz-storage-class", opsKeep, fixed, []string{object.Standard, "REDUCED_REDUNDANCY", "STANDARD_IA",
		"ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE"}, "InvalidStorageClass",
		"kept and shown; objects of all classes are stored alike, and read without being restored"},
	{"x-amz-server-side-encryption-customer-algorithm", opsCustomerKey, used, nil, "", "SSE-C: AES256"},
	{"x-amz-server-side-encryption-customer-key", opsCustomerKey, used, nil, "",
		"over TLS, or on the same machine; never stored"},
	{"x-amz-server-side-encryption-customer-key-MD5", opsCustomerKey, used, nil, "", "checked"},
	{"x-amz-server-side-encryption-customer-*", everyOther, harmless, nil, "",
		"nothing is encrypted or read"},
	{"x-amz-server-side-encryption", opsKeep, fixed, []string{"AES256"}, "",
		"only the nodes encrypt; where not all of them do, AES256 is refused, too"},
	{"x-amz-server-side-encryption*", everyOp, refused, nil, "", "there are no keys of AWS"},
	{"x-amz-object-lock-mode", opsKeep, used, nil, "", "GOVERNANCE or COMPLIANCE"},
	{"x-amz-object-lock-retain-until-date", opsKeep, used, nil, "", ""},
	{"x-amz-object-lock-legal-hold", opsKeep, used, nil, "", "ON or OFF"},
	{"x-amz-bypass-governance-retention", opsDelete | opsOf(opPutObjectRetention), used, nil, "",
		"true, from those who may bypass it"},
	{"x-amz-mfa", opsDelete | opsOf(opPutBucketVersioning), harmless, nil, "", "nothing is protected by it"},
	{"x-amz-tagging", opsKeep, used, nil, "",
		"up to 10 tags; needs s3:PutObjectTagging, too; a form has them as XML, in its field tagging"},
	{"x-amz-website-redirect-location", opsKeep, used, nil, "",
		"kept with the object: its web site sends readers there"},
	{"x-amz-write-offset-bytes", opsOf(opPutObject), refused, nil, "", "no appending"},
	{"x-amz-optional-object-attributes", opsList, harmless, nil, "", "nothing was restored from an archive"},
	{"x-amz-object-attributes", opsOf(opGetObjectAttributes), used, nil, "",
		"ETag, Checksum, ObjectParts, StorageClass, ObjectSize"},
	{"x-amz-max-parts", opsOf(opGetObjectAttributes), used, nil, "", "0 to 1000; more counts as 1000"},
	{"x-amz-part-number-marker", opsOf(opGetObjectAttributes), used, nil, "", ""},

	{"Origin", everyOp, used, nil, "", "the bucket's CORS rules say what the answer tells the page"},
}

// paramRules says how parameters are handled, except for selectors. One that is not here is harmless, as at
// S3, if it has a value. Without a value it names a sub-resource, and so another operation: a write that
// ignored it would write something else.
var paramRules = []rule{
	{"X-Amz-Algorithm", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Credential", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Date", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Expires", everyOp, used, nil, "", "presigned"},
	{"X-Amz-SignedHeaders", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Signature", everyOp, used, nil, "", "presigned"},
	{"X-Amz-Content-Sha256", everyOp, used, nil, "", "presigned"},
	{"AWSAccessKeyId", everyOp, used, nil, "", "presigned by Version 2"},
	{"Expires", everyOp, used, nil, "", "presigned by Version 2"},
	{"Signature", everyOp, used, nil, "", "presigned by Version 2"},
	{"content-type", everyOp, harmless, nil, "", "presigned by Version 2: the header counts"},
	{"content-md5", everyOp, harmless, nil, "", "presigned by Version 2: the header counts"},
	{"x-id", everyOp, harmless, nil, "", "telemetry: the operation's name"},

	{"list-type", opsOf(opListObjectsV2), used, nil, "", "2"},
	{"uploadId", opsUpload, used, nil, "", ""},
	{"partNumber", opsPart | opsReadObject, used, nil, "", "1 to 10000"},
	{"partNumber", opsOf(opPutObject, opCopyObject), refused, nil, "InvalidArgument",
		"a part needs the uploadId of its upload"},
	{"versionId", opsVersion, used, nil, "", ""},
	{"versionId", everyOther, refused, nil, "InvalidArgument", "it is not about a version"},
	{"id", opsSetting, used, nil, "", "names one of several configurations"},

	{"prefix", opsList | opsOf(opListBuckets), used, nil, "", ""},
	{"delimiter", opsList, used, nil, "", ""},
	{"encoding-type", opsList | opsOf(opListParts), used, nil, "", "url"},
	{"max-keys", opsOf(opListObjects, opListObjectsV2, opListObjectVersions), used, nil, "",
		"0 to 1000; more counts as 1000"},
	{"marker", opsOf(opListObjects), used, nil, "", ""},
	{"start-after", opsOf(opListObjectsV2), used, nil, "", ""},
	{"continuation-token", opsOf(opListObjectsV2, opListBuckets), used, nil, "", ""},
	{"fetch-owner", opsOf(opListObjectsV2), used, nil, "", ""},
	{"key-marker", opsOf(opListObjectVersions, opListMultipartUploads), used, nil, "", ""},
	{"version-id-marker", opsOf(opListObjectVersions), used, nil, "", "only with key-marker"},
	{"upload-id-marker", opsOf(opListMultipartUploads), used, nil, "", ""},
	{"max-uploads", opsOf(opListMultipartUploads), used, nil, "", "0 to 1000; more counts as 1000"},
	{"part-number-marker", opsOf(opListParts), used, nil, "", ""},
	{"max-parts", opsOf(opListParts), used, nil, "", "0 to 1000; more counts as 1000"},
	{"max-buckets", opsOf(opListBuckets), used, nil, "", "1 to 10000"},
	{"bucket-region", opsOf(opListBuckets), used, nil, "", ""},

	{"response-cache-control", opsReadObject, used, nil, "", "overrides the header"},
	{"response-content-disposition", opsReadObject, used, nil, "", "overrides the header"},
	{"response-content-encoding", opsReadObject, used, nil, "", "overrides the header"},
	{"response-content-language", opsReadObject, used, nil, "", "overrides the header"},
	{"response-content-type", opsReadObject, used, nil, "", "overrides the header"},
	{"response-expires", opsReadObject, used, nil, "", "overrides the header"},
}

// elementRules says how elements of XML documents are handled that the parsers do not read, by the names of
// parent and element. One that is not here is harmless.
var elementRules = []rule{
	{"Object/LastModifiedTime", opsOf(opDeleteObjects), refused, nil, "",
		"S3 has it for directory buckets only"},
	{"Object/Size", opsOf(opDeleteObjects), refused, nil, "", "S3 has it for directory buckets only"},
	{"Rule/Transition", opsOf(opPutBucketLifecycle), refused, nil, "",
		"objects of all classes are stored alike"},
	{"Rule/NoncurrentVersionTransition", opsOf(opPutBucketLifecycle), refused, nil, "",
		"objects of all classes are stored alike"},
	{"CreateBucketConfiguration/Tags", opsOf(opCreateBucket), refused, nil, "",
		"set them by PutBucketTagging"},
	{"CreateBucketConfiguration/Bucket", opsOf(opCreateBucket), refused, nil, "", "no directory buckets"},
	{"CreateBucketConfiguration/Location", opsOf(opCreateBucket), refused, nil, "", "no directory buckets"},
}

// ruleIndex finds rules by name.
type ruleIndex struct {
	exact  map[string][]*rule
	prefix []*rule // names that end with *, without it
}

var (
	headerIndex = indexRules(headerRules, http.CanonicalHeaderKey)
	paramIndex  = indexRules(paramRules, func(name string) string { return name })
)

// indexRules indexes a table by the form in which requests carry its names.
func indexRules(table []rule, form func(string) string) ruleIndex {
	x := ruleIndex{exact: make(map[string][]*rule, len(table))}
	for i := range table {
		r := &table[i]
		if stem, ok := strings.CutSuffix(r.name, "*"); ok {
			r := *r
			r.name = form(stem)
			x.prefix = append(x.prefix, &r)
			continue
		}
		x.exact[form(r.name)] = append(x.exact[form(r.name)], r)
	}
	return x
}

// find returns the rule of a name for an operation, nil when the name is unknown there.
func (x *ruleIndex) find(name string, op opID) *rule {
	for _, r := range x.exact[name] {
		if r.ops.has(op) {
			return r
		}
	}
	for _, r := range x.prefix {
		if r.ops.has(op) && strings.HasPrefix(name, r.name) {
			return r
		}
	}
	return nil
}

// uses reports whether a name has S3's meaning for an operation.
func (x *ruleIndex) uses(name string, op opID) bool {
	r := x.find(name, op)
	return r != nil && r.verdict == used
}
