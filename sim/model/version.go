package model

import (
	"slices"
	"time"
)

// Null is the ID of a version that was written while versioning was not enabled. A key has at most one.
const Null = "null"

// Version is a version of an object, or a delete marker. An object in an unversioned bucket is a null version.
type Version struct {
	Key    string
	ID     string
	Marker bool
	Content
	Tags    string
	Lock    Lock
	Created time.Duration
}

// Content identifies the bytes of an object or a part.
type Content struct {
	ETag string // without quotes
	MD5  string // of the bytes, in hexadecimal; differs from the ETag of a multipart object
	Size int
}

// VersionsOf returns the versions of a key, the newest first. The caller must not modify them.
func (b Bucket) VersionsOf(key string) []Version {
	start := b.position(key)
	end := start
	for end < len(b.Versions) && b.Versions[end].Key == key {
		end++
	}
	return b.Versions[start:end]
}

// position returns the index at which the versions of a key begin.
func (b Bucket) position(key string) int {
	i := 0
	for i < len(b.Versions) && b.Versions[i].Key < key {
		i++
	}
	return i
}

// Without returns the bucket without one version.
func (b Bucket) Without(key, id string) Bucket {
	b.Versions = slices.DeleteFunc(slices.Clone(b.Versions), func(v Version) bool { return v.Key == key && v.ID == id })
	return b
}

// With returns the bucket with v, which replaces any version with its ID, and has depth newer versions above it.
func (b Bucket) With(v Version, depth int) Bucket {
	b = b.Without(v.Key, v.ID)
	b.Versions = slices.Insert(b.Versions, b.position(v.Key)+depth, v)
	return b
}

// find returns the version with the given ID, or the current one if id is empty. Otherwise it returns the code with
// which a request for that version fails.
func (b Bucket) find(key, id string) (v Version, code string) {
	versions := b.VersionsOf(key)
	if id == "" || (id == Null && b.Versioning == Unversioned) {
		if len(versions) == 0 || versions[0].Marker {
			return Version{}, NoSuchKey
		}
		return versions[0], ""
	}

	i := slices.IndexFunc(versions, func(v Version) bool { return v.ID == id })
	switch {
	case i < 0:
		return Version{}, NoSuchVersion
	case versions[i].Marker:
		return Version{}, MethodNotAllowed
	}
	return versions[i], ""
}

// findTags is like find, but refuses a delete marker even if it is the current version.
func (b Bucket) findTags(key, id string) (v Version, code string) {
	if v, code = b.find(key, id); code == NoSuchKey && len(b.VersionsOf(key)) > 0 {
		code = MethodNotAllowed
	}
	return v, code
}

// replace changes a version, which keeps its place.
func (x *execution) replace(v Version) {
	depth := slices.IndexFunc(x.VersionsOf(v.Key), func(o Version) bool { return o.ID == v.ID })
	x.Bucket = x.With(v, depth)
}

// add makes v the current version of its key. Unless versioning is enabled, it replaces the null version.
func (x *execution) add(v Version) Version {
	v.ID = Null
	if x.Versioning == Enabled {
		v.ID = x.env.NewID
	}
	x.Bucket = x.With(v, 0)
	return v
}

// hide deletes an object by its key, and returns the delete marker if the bucket needs one.
func (x *execution) hide(key string) Version {
	if x.Versioning == Unversioned {
		x.Bucket = x.Without(key, Null)
		return Version{ID: Null}
	}
	return x.add(Version{Key: key, Marker: true, Created: x.env.Created})
}
