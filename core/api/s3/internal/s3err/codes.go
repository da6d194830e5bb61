package s3err

// Code is an S3 error code with its HTTP status and default message.
type Code struct {
	Name    string
	Status  int
	Message string // used unless the error has its own message
}

// codes lists every error code that the endpoint returns. Messages match S3's where those are
// informative enough, because some programs compare them.
var codes = []Code{
	{Name: "AccessControlListNotSupported", Status: 400, Message: "The bucket does not allow access control lists."},
	{Name: "AccessDenied", Status: 403, Message: "Access denied."},
	{
		Name:   "AccessForbidden",
		Status: 403,
		Message: "CORSResponse: This CORS request is not allowed. This is usually because the " +
			// "evalution" is S3's own spelling
			"evalution of Origin, request method / Access-Control-Request-Method or " +
			"Access-Control-Request-Headers are not whitelisted by the resource's CORS spec.",
	},
	{Name: "AuthorizationHeaderMalformed", Status: 400, Message: "The authorization header is malformed."},
	{
		Name:    "AuthorizationQueryParametersError",
		Status:  400,
		Message: "The parameters of the presigned URL are malformed.",
	},
	{Name: "BadDigest", Status: 400, Message: "The body does not match the digest or checksum that was sent."},
	{Name: "BadRequest", Status: 400, Message: "The request is not valid."},
	{
		Name:   "BlockLost",
		Status: 500,
		Message: "Part of this object's data is lost. The remaining data can be read with range requests; " +
			"upload the object again, or delete it.",
	},
	{Name: "BucketAlreadyExists", Status: 409, Message: "The bucket name is already in use by another owner."},
	{Name: "BucketAlreadyOwnedByYou", Status: 409, Message: "The bucket already exists and is owned by you."},
	{Name: "BucketNotEmpty", Status: 409, Message: "The bucket you tried to delete is not empty"},
	{
		Name:    "ConditionalRequestConflict",
		Status:  409,
		Message: "A conflicting conditional write is in progress for this object: retry the request.",
	},
	{
		Name:   "DataLost",
		Status: 500,
		Message: "Data that the request needs is lost, so a retry will not help. Upload the object again, or " +
			"delete it; granary lost list shows all lost data.",
	},
	{
		Name:   "DiskReadError",
		Status: 503,
		Message: "A disk has failed to read data that the request needs. The data may be intact: retry later, and " +
			"see granary status.",
	},
	{Name: "EntityTooLarge", Status: 400, Message: "The request body or object exceeds the maximum allowed size."},
	{Name: "EntityTooSmall", Status: 400, Message: "A part other than the last is smaller than 5 MiB."},
	{Name: "ExpiredToken", Status: 400, Message: "The session token has expired."},
	{
		Name:    "IllegalVersioningConfigurationException",
		Status:  400,
		Message: "The versioning configuration needs a Status.",
	},
	{Name: "IncompleteBody", Status: 400, Message: "The request body is shorter than its declared length."},
	{
		Name:    "InsufficientStorage",
		Status:  507,
		Message: "The disks of too many replicas are full: free up space or add nodes.",
	},
	{
		Name:    "InternalError",
		Status:  500,
		Message: "An internal error occurred. The server log has details under this request ID.",
	},
	{Name: "InvalidAccessKeyId", Status: 403, Message: "The access key ID does not exist."},
	{Name: "InvalidArgument", Status: 400, Message: "An argument is not valid."},
	{
		Name:    "InvalidBucketAclWithObjectOwnership",
		Status:  400,
		Message: "A bucket cannot have a public ACL while its object ownership is BucketOwnerEnforced.",
	},
	{
		Name:   "InvalidBucketName",
		Status: 400,
		Message: "The bucket name is not valid: it must consist of 3 to 63 lowercase letters, " +
			"digits, dots and hyphens.",
	},
	{Name: "InvalidBucketState", Status: 409, Message: "The request is not valid for the bucket's state."},
	{Name: "InvalidDigest", Status: 400, Message: "The value of Content-MD5 is not valid."},
	{
		Name:    "InvalidEncryptionAlgorithmError",
		Status:  400,
		Message: "The only supported algorithm for customer-provided keys is AES256.",
	},
	{Name: "InvalidLocationConstraint", Status: 400, Message: "The location constraint is not this endpoint's region."},
	{
		Name:    "InvalidObjectState",
		Status:  403,
		Message: "Only objects of the classes GLACIER and DEEP_ARCHIVE can be restored.",
	},
	{Name: "InvalidPart", Status: 400, Message: "A part was not found, or its ETag or checksum does not match."},
	{Name: "InvalidPartNumber", Status: 416, Message: "The object has no such part."},
	{Name: "InvalidPartOrder", Status: 400, Message: "The parts are not in ascending order."},
	{Name: "InvalidRange", Status: 416, Message: "The range is not satisfiable."},
	{Name: "InvalidRedirectLocation", Status: 400, Message: "The redirect location is not valid."},
	{Name: "InvalidRequest", Status: 400, Message: "The request is not valid."},
	{Name: "InvalidRetentionPeriod", Status: 400, Message: "The retention period is not valid."},
	{Name: "InvalidStorageClass", Status: 400, Message: "The storage class is not valid."},
	{Name: "InvalidTag", Status: 400, Message: "The tag is not valid."},
	{Name: "InvalidToken", Status: 400, Message: "The session token is malformed or not valid."},
	{Name: "InvalidURI", Status: 400, Message: "The URI could not be parsed."},
	{Name: "KeyTooLongError", Status: 400, Message: "The key is longer than 1024 bytes."},
	{Name: "MalformedACLError", Status: 400, Message: "The access control list is malformed."},
	{Name: "MalformedPOSTRequest", Status: 400, Message: "The form is malformed."},
	{Name: "MalformedPolicy", Status: 400, Message: "The policy is malformed."},
	{Name: "MalformedTrailerError", Status: 400, Message: "The trailer is malformed."},
	{Name: "MalformedXML", Status: 400, Message: "The XML document is malformed or not of the expected form."},
	{Name: "MaxMessageLengthExceeded", Status: 400, Message: "The document is too large."},
	{Name: "MaxPostPreDataLengthExceededError", Status: 400, Message: "The fields before the file are too large."},
	{Name: "MetadataTooLarge", Status: 400, Message: "The user metadata is larger than 2048 bytes."},
	{Name: "MethodNotAllowed", Status: 405, Message: "The method is not allowed on this resource."},
	{Name: "MissingContentLength", Status: 411, Message: "The Content-Length header is required."},
	{Name: "MissingSecurityHeader", Status: 400, Message: "A header required for the signature is missing."},
	{Name: "NoSuchBucket", Status: 404, Message: "The specified bucket does not exist"},
	{Name: "NoSuchBucketPolicy", Status: 404, Message: "The bucket policy does not exist"},
	{Name: "NoSuchCORSConfiguration", Status: 404, Message: "The CORS configuration does not exist"},
	{Name: "NoSuchConfiguration", Status: 404, Message: "There is no such configuration."},
	{Name: "NoSuchKey", Status: 404, Message: "The specified key does not exist."},
	{Name: "NoSuchLifecycleConfiguration", Status: 404, Message: "The lifecycle configuration does not exist"},
	{
		Name:    "NoSuchObjectLockConfiguration",
		Status:  404,
		Message: "The specified object does not have a ObjectLock configuration",
	},
	{
		Name:    "NoSuchPublicAccessBlockConfiguration",
		Status:  404,
		Message: "The public access block configuration was not found",
	},
	{Name: "NoSuchTagSet", Status: 404, Message: "The TagSet does not exist"},
	{
		Name:   "NoSuchUpload",
		Status: 404,
		Message: "The specified upload does not exist. The upload ID may be invalid, or the " +
			"upload may have been aborted or completed.",
	},
	{Name: "NoSuchVersion", Status: 404, Message: "The specified version does not exist."},
	{
		Name:    "NoSuchWebsiteConfiguration",
		Status:  404,
		Message: "The specified bucket does not have a website configuration",
	},
	{Name: "NotImplemented", Status: 501, Message: "The requested functionality is not implemented."},
	{Name: "NotModified", Status: 304, Message: "Not modified."},
	{
		Name:    "ObjectLockConfigurationNotFoundError",
		Status:  404,
		Message: "Object Lock configuration does not exist for this bucket",
	},
	{
		Name:   "OutcomeUnknown",
		Status: 503,
		Message: "The outcome of the write is unknown: it may have taken effect, or may still do so. " +
			"It is safe to retry, and the retry counts as a new write.",
	},
	{Name: "OwnershipControlsNotFoundError", Status: 404, Message: "The bucket ownership controls were not found"},
	{Name: "PreconditionFailed", Status: 412, Message: "At least one of the pre-conditions you specified did not hold"},
	{Name: "QuotaExceeded", Status: 403, Message: "The request would exceed a quota."},
	{
		Name:    "ReplicationConfigurationNotFoundError",
		Status:  404,
		Message: "The replication configuration was not found",
	},
	{Name: "RequestHeaderSectionTooLarge", Status: 400, Message: "The headers of the request are too large."},
	{Name: "RequestTimeTooSkewed", Status: 403, Message: "The request's time differs too much from the server's."},
	{Name: "RequestTimeout", Status: 400, Message: "The body did not arrive in time."},
	{
		Name:    "ServerSideEncryptionConfigurationNotFoundError",
		Status:  404,
		Message: "The server side encryption configuration was not found",
	},
	{Name: "ServiceUnavailable", Status: 503, Message: "The request was not executed: retry it."},
	{
		Name:    "SignatureDoesNotMatch",
		Status:  403,
		Message: "The signature does not match: check the secret key and the signing method.",
	},
	{
		Name:   "SlowDown",
		Status: 503,
		Message: "The request was not executed because there are too many requests: reduce the request " +
			"rate and retry.",
	},
	{Name: "TooManyBuckets", Status: 400, Message: "You have attempted to create more buckets than allowed"},
	{Name: "UnexpectedContent", Status: 400, Message: "This request must not have a body."},
	{Name: "XAmzContentSHA256Mismatch", Status: 400, Message: "The body does not match x-amz-content-sha256."},
}

// CodeByName indexes codes by name.
var CodeByName = func() map[string]*Code {
	m := make(map[string]*Code, len(codes))
	for i := range codes {
		m[codes[i].Name] = &codes[i]
	}
	return m
}()
