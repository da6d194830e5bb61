package buckets

import (
	"bytes"
	"errors"
	"slices"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/acl"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/cluster/quorum"
	"granary/core/lib/limit"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
)

// bucketsPageMax is the maximum number of buckets in a ListBuckets page.
const bucketsPageMax = 10_000

// listBuckets handles ListBuckets. It lists the buckets that the caller can see. It omits their aliases, which a tool
// that mirrors all buckets would copy twice, or empty as surplus buckets.
func (h *Handlers) listBuckets(w *response.Writer, r *request.Request, a *access.Authorization) error {
	maxBuckets, err := r.ParseNumberParam("max-buckets", bucketsPageMax, bucketsPageMax)
	if err != nil {
		return err
	}
	if maxBuckets == 0 {
		return s3err.InvalidArgument("max-buckets", "0", "The value must be between 1 and 10000.")
	}

	prefix, after := r.Params.Get("prefix"), r.Params.Get("continuation-token")
	page, next, err := h.readBucketPage(r, a, prefix, after, int(maxBuckets))
	if err != nil {
		return err
	}

	return w.SendXMLResult("ListAllMyBucketsResult", func(d *s3xml.Writer) {
		d.WriteOwner("Owner", string(a.Caller.ID()))
		d.Open("Buckets")
		for _, b := range page {
			d.Open("Bucket")
			d.WriteText("Name", b.Name)
			d.WriteTime("CreationDate", b.Created)
			d.WriteText("BucketRegion", h.Region)
			d.Close("Bucket")
		}
		d.Close("Buckets")
		d.WriteTextIfNotEmpty("Prefix", prefix)
		d.WriteTextIfNotEmpty("ContinuationToken", next)
	})
}

// readBucketPage returns up to maxBuckets buckets with names greater than after, and the continuation token if
// there are more.
func (h *Handlers) readBucketPage(r *request.Request, a *access.Authorization, prefix, after string,
	maxBuckets int) (page []bucket.Bucket, next string, err error) {
	if !h.acceptsRegion(r.Params.Get("bucket-region")) {
		return nil, "", nil
	}
	page, err = h.Buckets.BucketsVisibleTo(r.Context, a.Caller,
		bucket.Page{From: after + "\x00", Prefix: prefix, Limit: maxBuckets + 1})
	if len(page) > maxBuckets {
		page, next = page[:maxBuckets], page[maxBuckets-1].Name
	}
	return page, next, err
}

// checkBucketLimit rejects CreateBucket if the access key already owns the maximum number of buckets.
// inFlight is the number of other buckets that the key is currently creating on this node.
func (h *Handlers) checkBucketLimit(r *request.Request, a *access.Authorization, inFlight int) error {
	if h.BucketsMax == 0 {
		return nil
	}
	own, err := h.Buckets.CountBuckets(bucket.OwnedBy(a.Caller.ID()))
	if err != nil {
		return err
	}
	if own+inFlight < h.BucketsMax {
		return nil
	}

	same, err := h.Buckets.BucketsVisibleTo(r.Context, a.Caller, bucket.Page{Prefix: r.BucketName, Limit: 1})
	if err != nil {
		return err
	}
	if len(same) > 0 && same[0].Name == r.BucketName {
		return nil // the bucket exists, and Create reports that
	}
	if own >= h.BucketsMax {
		return s3err.New("TooManyBuckets", "")
	}
	return s3err.New("SlowDown", "Concurrent requests may use up the bucket limit of this access key: retry "+
		"after they complete.")
}

// legacyRegion is the region in which, as in S3, creating a bucket that the caller already owns succeeds. Old
// clients rely on this.
const legacyRegion = "us-east-1"

// initialSettings holds the settings that a CreateBucket request specifies for the new bucket.
type initialSettings struct {
	tags       tagging.Set
	ownership  bucket.Ownership
	publicRead bool
	objectLock bool
}

// isDefault reports whether the settings are those of any new bucket.
func (s *initialSettings) isDefault() bool {
	return len(s.tags) == 0 && s.ownership == bucket.OwnerEnforced && !s.publicRead && !s.objectLock
}

// createBucket handles the S3 CreateBucket operation.
func (h *Handlers) createBucket(w *response.Writer, r *request.Request, a *access.Authorization) error {
	b, err := a.ReadDocument(s3xml.TaggingBodyMax, request.DigestsChecked)
	if err != nil {
		return err
	}
	settings, err := h.parseInitialSettings(r, a, b)
	if err != nil {
		return err
	}
	if err := authorizeInitialSettings(r, a, &settings); err != nil {
		return err
	}

	// The request is counted before the limit is checked, so that concurrent requests cannot exceed it
	// together.
	owner := limit.Client{Credential: string(a.Caller.ID())}
	h.Creating.TryAcquire(owner)
	defer h.Creating.Release(owner, 1)
	if err := h.checkBucketLimit(r, a, int(h.Creating.UnitsHeldBy(owner)-1)); err != nil {
		return err
	}
	create := h.Buckets.Create
	if settings.objectLock {
		if err := a.CheckCanEnableObjectLock(); err != nil {
			return err
		}
		create = h.Buckets.CreateWithObjectLock
	}

	created, err := create(r.Context, r.BucketName, a.Caller.ID())
	if err == nil {
		err = h.configureNewBucket(r, created, &settings)
	}

	if errors.Is(err, bucket.ErrBucketExists) {
		return explainTakenName(r, a, err)
	}

	// An existing bucket may lack the requested settings, so success would be misleading.
	if err != nil && (!settings.isDefault() || h.Region != legacyRegion || !errors.Is(err, bucket.ErrBucketOwned)) {
		return err
	}

	w.SetHeader("Location", "/"+r.BucketName)
	return nil
}

// acceptsRegion reports whether a region in a request is absent, or stands for that of this endpoint.
func (h *Handlers) acceptsRegion(region string) bool {
	return h.AnyRegion || region == "" || region == h.Region || region == auth.RegionAuto
}

// parseInitialSettings parses and validates the headers and the optional body of a CreateBucket request.
func (h *Handlers) parseInitialSettings(r *request.Request, a *access.Authorization, b []byte) (s initialSettings,
	err error) {
	var x struct {
		Region string             `xml:"LocationConstraint"`
		Tags   []s3xml.TagElement `xml:"Tags>Tag"`
	}
	if len(bytes.TrimSpace(b)) > 0 {
		if err := s3xml.UnmarshalConfig(b, "CreateBucketConfiguration", &x); err != nil {
			return s, err
		}
	}
	if region := strings.TrimSpace(x.Region); !h.acceptsRegion(region) {
		return s, s3err.New("InvalidLocationConstraint", "This endpoint's region is "+h.Region+".").
			AddDetail("LocationConstraint", s3err.Sanitize(region))
	}

	value := r.Headers.Get("X-Amz-Bucket-Object-Lock-Enabled")
	s.objectLock = strings.EqualFold(value, "true")
	if value != "" && !s.objectLock &&
		!strings.EqualFold(value, "false") {
		return s, s3err.InvalidArgument("x-amz-bucket-object-lock-enabled", s3err.Sanitize(value),
			"The value must be true or false.")
	}

	// operation.HeaderRules has checked it
	// The ACL is validated against the ownership that the new bucket will have.
	s.ownership, _ = bucket.ParseOwnership(r.Headers.Get("X-Amz-Object-Ownership"))
	a.Bucket.Ownership = s.ownership
	if s.publicRead, err = acl.ParseHeaders(r, a); err != nil {
		return s, err
	}

	if s.tags, err = s3xml.ToTagSet(x.Tags); err != nil {
		return s, err
	}
	return s, s3xml.CheckTags(s.tags, tagging.BucketMax)
}

// explainTakenName returns the error of CreateBucket for a bucket that has another owner. A caller who may use the
// bucket gets BucketAlreadyOwnedByYou, like the users of one AWS account or one MinIO, because clients that create
// their bucket at every start tolerate only that code. Other callers get errTaken.
func explainTakenName(r *request.Request, a *access.Authorization, errTaken error) error {
	b, err := a.FindOtherBucket(r.BucketName)
	if errors.Is(err, bucket.ErrNoSuchBucket) {
		return errTaken
	}
	if err != nil {
		return err
	}

	// Whoever takes a name first can write its policy or share it as a place. Neither may make another client
	// believe that the bucket is its own.
	b.Policy, b.PolicyBindings = nil, nil
	if b.Place || !b.IsVisibleTo(a.Caller) {
		return errTaken
	}
	return s3err.New("BucketAlreadyOwnedByYou", "The bucket already exists, and you have access to it.")
}

// authorizeInitialSettings checks that the caller, as the owner of the new bucket, could also make the settings
// afterwards. Otherwise CreateBucket would bypass its limits and the Deny statements of its identity policies.
func authorizeInitialSettings(r *request.Request, a *access.Authorization, s *initialSettings) error {
	owned := bucket.Bucket{Name: r.BucketName, Grants: []bucket.Grant{{Key: a.Caller.ID(), Owner: true}}}
	for _, setting := range [...]struct {
		requested bool
		action    policy.Action
	}{
		{s.publicRead, "s3:PutBucketAcl"},
		{r.Headers.Get("X-Amz-Object-Ownership") != "", "s3:PutBucketOwnershipControls"},
		{s.objectLock, "s3:PutBucketObjectLockConfiguration"},
		{s.objectLock, "s3:PutBucketVersioning"},
		{len(s.tags) > 0, "s3:TagResource"},
		{len(s.tags) > 0, "s3:PutBucketTagging"},
	} {
		if setting.requested {
			if err := a.Check(&owned, setting.action, ""); err != nil {
				return err
			}
		}
	}
	return nil
}

// configureNewBucket applies the initial settings other than object lock to a newly created bucket. On failure it
// deletes the bucket, because the owner might otherwise rely on a setting that is not there.
func (h *Handlers) configureNewBucket(r *request.Request, b bucket.Bucket, s *initialSettings) (err error) {
	if len(s.tags) > 0 {
		err = h.Buckets.SetTags(r.Context, b, s.tags)
	}
	if err == nil && s.ownership != bucket.OwnerEnforced {
		err = h.Buckets.SetOwnership(r.Context, b, s.ownership)
	}
	if err == nil && s.publicRead {
		err = h.Buckets.SetPublicRead(r.Context, b, true)
	}
	if err != nil {
		err = errors.Join(err, quorum.WrapPartialFailure("bucket "+b.Name, h.Buckets.Delete(r.Context, b)))
	}
	return err
}

// headBucket handles the S3 HeadBucket operation.
func (h *Handlers) headBucket(w *response.Writer, r *request.Request, a *access.Authorization) error {
	to := a.Bucket.Replication
	if to != nil && !r.IsAnonymous() && slices.Contains(r.Headers[s3client.HeaderReplicatesTo], to.Bucket) {
		w.SetHeader(s3client.HeaderReplicatesTo, to.Key)
		if to.SendsDeletions() && r.BypassesReadThrough() {
			isPending, err := h.Changes.MayHaveDeletions(r.Context, a.Bucket.ID, bucket.Replicator)
			if err != nil {
				return err
			}
			if isPending {
				w.SetHeader(s3client.HeaderPendingDeletions, "true")
			}
		}
	}
	w.SetHeader("X-Amz-Bucket-Region", h.Region)
	return nil
}

// deleteBucket handles the S3 DeleteBucket operation.
func (h *Handlers) deleteBucket(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	if r.BucketName != a.Bucket.Name { // in Garage, this would remove only the name
		return s3err.New("InvalidRequest", "This name is an alias of the bucket "+a.Bucket.Name+
			": delete that bucket, or remove the name with granary bucket unalias.")
	}
	err := h.Buckets.Delete(r.Context, a.Bucket)

	// MinIO's header makes no difference for an empty bucket, so clients that always send it can still delete one.
	isForced := strings.EqualFold(r.Headers.Get("X-Minio-Force-Delete"), "true")
	if isForced && errors.Is(err, bucket.ErrBucketNotEmpty) {
		return s3err.New("NotImplemented", "The bucket is not empty, and MinIO's forced deletion is not supported: "+
			"delete its objects and versions first.").AddDetail("Header", "x-minio-force-delete")
	}
	return err
}

// getBucketLocation handles GetBucketLocation. The location constraint of us-east-1 is empty.
func (h *Handlers) getBucketLocation(w *response.Writer, _ *request.Request, _ *access.Authorization) error {
	return w.SendXMLResult("LocationConstraint", func(d *s3xml.Writer) {
		if h.Region != legacyRegion {
			d.Buf = s3xml.AppendText(d.Buf, h.Region)
		}
	})
}

// readConfiguration reads and parses the body of a request that sets one of a bucket's configurations.
func readConfiguration[T any](a *access.Authorization, maxBytes int64, parse func([]byte) (T, error)) (T, error) {
	b, err := a.ReadDocument(maxBytes, request.DigestsChecked)
	if err != nil {
		return *new(T), err
	}
	return parse(b)
}
