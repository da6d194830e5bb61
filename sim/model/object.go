package model

import "cmp"

// checkConditions returns the code with which the request's conditions fail, if they do.
func (x *execution) checkConditions() (code string) {
	current, missing := x.find(x.r.Key, "")
	switch {
	case x.r.IfMatch != "" && missing != "":
		return missing
	case x.r.IfMatch != "" && x.r.IfMatch != current.ETag, x.r.IfNoneMatch && missing == "":
		return PreconditionFailed
	}
	return ""
}

// write stores a new object under the request's key, if the conditions hold.
func (x *execution) write(v Version) (code string) {
	if code := x.checkConditions(); code != "" {
		return code
	}
	v.Key, v.Lock = x.r.Key, x.withDefaultRetention(v.Lock)
	x.p.Written = x.add(v)
	return ""
}

// writeResponse returns the response to a request that has written v, or has failed with code.
func writeResponse(v Version, code string) *Response {
	if code != "" {
		return fail(code)
	}
	return &Response{Version: Version{ID: v.ID, Content: Content{ETag: v.ETag}}}
}

func (x *execution) putObject() *Response {
	if code := x.checkNewLock(); code != "" {
		return fail(code)
	}
	code := x.write(Version{Content: x.r.Content, Tags: x.r.Tags, Lock: x.r.Lock, Created: x.env.Created})
	return writeResponse(x.p.Written, code)
}

func (x *execution) getObject() *Response {
	v, code := x.find(x.r.Key, x.r.VersionID)
	if code != "" {
		return fail(code)
	}
	return &Response{Version: Version{ID: v.ID, Content: v.Content, Lock: v.Lock}}
}

func (x *execution) getTagging() *Response {
	v, code := x.findTags(x.r.Key, x.r.VersionID)
	if code != "" {
		return fail(code)
	}
	return &Response{Version: Version{ID: v.ID, Tags: v.Tags}}
}

func (x *execution) deleteObject() *Response {
	if x.r.VersionID == "" {
		if code := x.checkConditions(); code != "" {
			return fail(code)
		}
		marker := x.hide(x.r.Key)
		return &Response{Version: Version{ID: marker.ID, Marker: marker.Marker}}
	}

	// The deletion of a version that does not exist succeeds.
	v, _ := x.find(x.r.Key, x.r.VersionID)
	if v.Lock.Hold || v.Lock.retains(x.env.Now, x.r.Bypass) {
		return fail(AccessDenied)
	}
	x.Bucket = x.Without(x.r.Key, x.r.VersionID)
	return &Response{}
}

// readSource is the first step of a copy or a move.
func (x *execution) readSource() *Response {
	var code string
	x.p.Read, code = x.find(x.r.Source, x.r.VersionID)
	switch code {
	case "":
		return nil
	case MethodNotAllowed: // the version is a delete marker
		return fail(InvalidRequest)
	}
	return fail(code)
}

// copyObject copies the content and the tags of a version, but not its lock.
func (x *execution) copyObject() *Response {
	if x.p.Step == 0 {
		if code := x.checkNewLock(); code != "" {
			return fail(code)
		}
		return x.readSource()
	}
	source := x.p.Read
	code := x.write(Version{
		Content: source.Content,
		Tags:    cmp.Or(x.r.Tags, source.Tags),
		Lock:    x.r.Lock,
		Created: x.env.Created,
	})
	return writeResponse(x.p.Written, code)
}

// moveObject follows docs/reference/limits.md#moving-objects.
func (x *execution) moveObject() *Response {
	switch x.p.Step {
	case 0:
		if response := x.readSource(); response != nil {
			return response
		}
		if lock := x.p.Read.Lock; lock.Hold || lock.retains(x.env.Now, false) {
			return fail(AccessDenied)
		}
		return nil
	case 1:
		return x.writeMoveTarget()
	case 3:
		x.dropMovedVersion()
		return writeResponse(x.p.Written, "")
	}

	// Tags and locks that were set meanwhile apply only to the version at the source.
	source := x.p.Read
	current, missing := x.find(source.Key, "")
	if missing != "" {
		return writeResponse(x.p.Written, "")
	}
	replaced := current.ID != source.ID || current.Created != source.Created
	if replaced || (x.Versioning == Unversioned && current != source) {
		return fail(Conflict)
	}
	x.env.NewID = x.env.MarkerID
	x.hide(source.Key)
	if x.Trash {
		return nil
	}
	return writeResponse(x.p.Written, "")
}

func (x *execution) writeMoveTarget() *Response {
	source := x.p.Read
	if x.Versioning == Suspended && (x.hasOldNullVersion(source.Key) || x.hasOldNullVersion(x.r.Key)) {
		return fail(InvalidRequest)
	}

	// The target must be free, or have the ETag of If-Match. An equal one counts as the copy of an earlier attempt.
	target, _ := x.find(x.r.Key, "")
	equal := target.Content == source.Content && target.Tags == source.Tags && !x.r.IfNoneMatch
	if target.ETag != x.r.IfMatch && !equal {
		return fail(PreconditionFailed)
	}
	x.p.Written = x.add(Version{
		Key:     x.r.Key,
		Content: source.Content,
		Tags:    source.Tags,
		Lock:    x.withDefaultRetention(Lock{}),
		Created: x.env.Created,
	})
	return nil
}

// hasOldNullVersion reports whether a key has a null version that is not the current one.
func (x *execution) hasOldNullVersion(key string) bool {
	_, missing := x.find(key, Null)
	return missing == "" && x.VersionsOf(key)[0].ID != Null
}

// changeVersion sets the tags, the retention or the legal hold of a version.
func (x *execution) changeVersion() *Response {
	if x.p.Step == 0 {
		if code := x.checkNewLock(); code != "" {
			return fail(code)
		}
		find := x.find
		if x.r.Kind == PutTagging {
			find = x.findTags
		}
		v, code := find(x.r.Key, x.r.VersionID)
		if code != "" {
			return fail(code)
		}
		x.p.Read = Version{ID: v.ID}
		return nil
	}

	v, code := x.find(x.r.Key, x.p.Read.ID)
	switch {
	case code != "" && x.r.VersionID == "":
		return fail(NoSuchKey)
	case code != "":
		return fail(code)
	case x.r.Kind == PutTagging:
		v.Tags = x.r.Tags
	case x.r.Kind == PutLegalHold:
		v.Lock.Hold = x.r.Lock.Hold
	case v.Lock.retains(x.env.Now, x.r.Bypass) && (x.r.Lock.Mode != v.Lock.Mode || x.r.Lock.Until < v.Lock.Until):
		return fail(AccessDenied)
	default:
		v.Lock.Mode, v.Lock.Until = x.r.Lock.Mode, x.r.Lock.Until
	}
	x.replace(v)
	return &Response{}
}

func (x *execution) listObject() *Response {
	v, missing := x.find(x.r.Key, "")
	if missing != "" {
		return &Response{}
	}
	return &Response{Versions: []Version{{Content: Content{ETag: v.ETag, Size: v.Size}}}}
}

func (x *execution) listVersions() *Response {
	var response Response
	for _, v := range x.VersionsOf(x.r.Key) {
		response.Latest = cmp.Or(response.Latest, v.ID)
		response.Versions = append(response.Versions,
			Version{ID: v.ID, Marker: v.Marker, Content: Content{ETag: v.ETag, Size: v.Size}})
	}
	return &response
}
