package model

import "slices"

// Bucket is the state of one bucket name. The zero value is a bucket that does not exist.
type Bucket struct {
	Exists bool
	Settings
	Versions []Version // ordered by key, and then from the newest to the oldest
	Uploads  []Upload  // ordered by ID
	Parts    []Part    // in the order of their uploads' IDs, and then of their arrival
}

// Equal reports whether two states are the same.
func (b Bucket) Equal(o Bucket) bool {
	return b.Exists == o.Exists && b.Settings.Equal(o.Settings) && slices.Equal(b.Versions, o.Versions) &&
		slices.Equal(b.Uploads, o.Uploads) && slices.Equal(b.Parts, o.Parts)
}

// Versioning is the versioning state of a bucket.
type Versioning string

// The three versioning states. A bucket never returns to Unversioned.
const (
	Unversioned Versioning = ""
	Enabled     Versioning = "Enabled"
	Suspended   Versioning = "Suspended"
)

// Settings are the settings of a bucket that affect its objects.
type Settings struct {
	Versioning Versioning `json:"versioning,omitempty"`
	ObjectLock ObjectLock `json:"lock,omitzero"`
	Lifecycle  []Rule     `json:"lifecycle,omitempty"`
	// Place is set for a bucket that an operator has created as a place. Only a place can have a Trash.
	Place bool `json:"place,omitempty"`
	Trash bool `json:"trash,omitempty"`
}

// Equal reports whether all settings are the same.
func (s Settings) Equal(o Settings) bool {
	return s.Versioning == o.Versioning && s.ObjectLock == o.ObjectLock && slices.Equal(s.Lifecycle, o.Lifecycle) &&
		s.Place == o.Place && s.Trash == o.Trash
}

// ObjectLock is the object lock configuration of a bucket.
type ObjectLock struct {
	Enabled bool `json:"enabled,omitempty"`
	// Mode and Days are the default retention, if Mode is not empty.
	Mode Mode `json:"mode,omitempty"`
	Days int  `json:"days,omitempty"`
}

func (x *execution) createBucket() *Response {
	if x.Place {
		return fail(BucketTaken)
	}
	if x.Exists {
		return fail(BucketExists)
	}
	x.Bucket = Bucket{Exists: true}
	if x.r.Settings.ObjectLock.Enabled {
		x.Versioning, x.ObjectLock.Enabled = Enabled, true
	}
	if x.r.Settings.Place {
		x.Versioning = Enabled
		x.Place = true
		x.Trash = true
	}
	return &Response{}
}

// deleteBucket deletes a bucket that has no versions and no delete markers. Its uploads are discarded.
func (x *execution) deleteBucket() *Response {
	if len(x.Versions) > 0 {
		return fail(BucketNotEmpty)
	}
	x.Bucket = Bucket{}
	return &Response{}
}

func (x *execution) putSetting() *Response {
	switch s := x.r.Settings; x.r.Kind {
	case PutVersioning:
		if s.Versioning == Suspended && x.ObjectLock.Enabled {
			return fail(InvalidBucketState)
		}
		x.Versioning = s.Versioning
	case PutObjectLock:
		if x.Versioning != Enabled {
			return fail(InvalidBucketState)
		}
		x.ObjectLock = s.ObjectLock
	case PutLifecycle:
		x.Lifecycle = s.Lifecycle
	}
	return &Response{}
}

func (x *execution) getSetting() *Response {
	var s Settings
	switch x.r.Kind {
	case GetVersioning:
		s.Versioning, s.Trash = x.Versioning, x.Trash
	case GetObjectLock:
		s.ObjectLock = x.ObjectLock
	case GetLifecycle:
		s.Lifecycle = x.Lifecycle
	}
	return &Response{Settings: s}
}
