package access

import (
	"errors"

	"granary/core/api/s3/internal/backend"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// ObjectTags holds the object tags that a bucket policy is evaluated against, and the object's ACL. They are
// read from the store only if the policy refers to a tag, or if only the ACL can allow the request.
type ObjectTags struct {
	read   func() (object.Info, error) // nil if the tags can no longer be read
	Loaded bool
	set    tagging.Set
	public bool // the object's ACL is public-read
	err    error
}

// errTagsUnread denies a running request if a new policy refers to object tags that the previous policy did
// not need.
var errTagsUnread = errors.New("the new policy depends on the object's tags, which had not been read")

// get returns the tags, reading them on first use. A read error is stored in t.err.
func (t *ObjectTags) get() tagging.Set {
	if t.Loaded {
		return t.set
	}
	t.Loaded, t.err = true, errTagsUnread
	if t.read != nil {
		var info object.Info
		var marker *object.DeleteMarkerError
		info, t.err = t.read()
		if errors.Is(t.err, object.ErrNoSuchKey) || errors.As(t.err, &marker) ||
			errors.Is(t.err, object.ErrNoSuchVersion) || errors.Is(t.err, object.ErrBadVersion) {
			t.err = nil // treat as untagged and private, so as not to reveal that the object is missing
		}
		t.set, t.public = backend.TagsOf(&info), object.IsPublicRead(info.Headers)
	}
	return t.set
}

// isPublicRead reports whether the object's ACL is public-read. Like get, it reads the object on first use.
func (t *ObjectTags) isPublicRead() bool {
	t.get()
	return t.public
}

// LoadedTags returns the tags and the ACL of an object that has already been read.
func LoadedTags(info *object.Info) *ObjectTags {
	return &ObjectTags{Loaded: true, set: backend.TagsOf(info), public: object.IsPublicRead(info.Headers)}
}

// Snapshot returns a copy of the tags loaded so far. The copy never reads from the store, so another task can
// use it.
func (t *ObjectTags) Snapshot() *ObjectTags {
	return &ObjectTags{Loaded: t.Loaded, set: t.set, public: t.public}
}

// LazyTags returns the tags of an object or version, to be read when a policy refers to them.
func (a *Authorization) LazyTags(b *bucket.Bucket, key object.Key, version string) *ObjectTags {
	return &ObjectTags{read: func() (object.Info, error) {
		return a.Objects.Head(a.request.Context, b.ID, key, version)
	}}
}

// RecheckIfTagsChanged authorizes the request again if the decision depended on the object's tags or ACL,
// and those of the object that was read differ, because it was overwritten or changed in the meantime.
func (a *Authorization) RecheckIfTagsChanged(b *bucket.Bucket, action policy.Action, info *object.Info,
	earlier *ObjectTags) error {
	if !earlier.Loaded {
		return nil
	}
	current := LoadedTags(info)
	if earlier.set.String() == current.set.String() && earlier.public == current.public {
		return nil
	}
	return a.Evaluate(b, action, info.Key, a.request.Headers, current)
}
