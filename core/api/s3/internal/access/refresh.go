package access

import (
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
)

// refreshPermissions reloads the caller, and the bucket's grants and policy. Actions in a request body are
// authorized against these fresh values, because the client can delay the end of the body arbitrarily.
func (a *Authorization) refreshPermissions() error {
	if a.Caller != nil {
		who, err := a.gate.config.Keys.RefreshCaller(a.request.Context, a.Caller)
		if err != nil {
			return err
		}
		a.Caller = who
	}
	if a.Bucket.ID == (bucket.BucketID{}) {
		return a.Check(&a.Bucket, a.request.Op.Action, "")
	}
	b, err := a.findBucket()
	if err == nil && b.ID == a.Bucket.ID {
		a.Bucket.Grants = b.Grants
		a.Bucket.Policy = b.Policy
		a.Bucket.PublicAccessBlock = b.PublicAccessBlock
		a.Bucket.PolicyBindings = b.PolicyBindings
		a.Bucket.Ownership = b.Ownership
		a.Bucket.PublicRead = b.PublicRead
		a.Bucket.Trash = b.Trash
	}
	return err
}

// ReadDocument reads a request body of at most maxBytes into memory and verifies its digests. It then
// reloads the request's permissions, which may have changed while the client was sending the body.
func (a *Authorization) ReadDocument(maxBytes int64, mode request.DigestMode) ([]byte, error) {
	b, err := a.request.ReadVerifiedBody(maxBytes, mode)
	if err != nil {
		return nil, err
	}
	return b, a.refreshPermissions()
}

// CheckCanEnableObjectLock checks that the access key may enable object lock. It looks the key up again, because
// the client can delay the end of the request body arbitrarily.
func (a *Authorization) CheckCanEnableObjectLock() error {
	who, err := a.Caller, error(nil)
	if who != nil {
		who, err = a.gate.config.Keys.RefreshCaller(a.request.Context, who)
	}
	if err == nil && (who == nil || !who.Principal.EnableObjectLock) {
		return s3err.New("AccessDenied",
			"This access key is not allowed to enable object lock. Use a key that was created with "+
				"--enable-object-lock.")
	}
	return err
}

// ReadTags reads and parses a Tagging request body with at most maxTags tags.
func (a *Authorization) ReadTags(maxTags int) (tagging.Set, error) {
	b, err := a.ReadDocument(s3xml.TaggingBodyMax, request.DigestsChecked)
	if err != nil {
		return nil, err
	}
	return s3xml.ParseTagging(b, maxTags)
}

// ReadConfig is ReadDocument followed by s3xml.UnmarshalConfig.
func (a *Authorization) ReadConfig(maxBytes int64, root string, into any) error {
	b, err := a.ReadDocument(maxBytes, request.DigestsChecked)
	if err != nil {
		return err
	}
	return s3xml.UnmarshalConfig(b, root, into)
}
