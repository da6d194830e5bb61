package model

import (
	"cmp"
	"slices"
	"time"
)

// PartSizeMin is the minimum size in bytes of every part of an object but the last.
const PartSizeMin = 5 << 20

// Upload is a multipart upload that is open or has been completed.
type Upload struct {
	Key, ID string
	Tags    string
	Lock    Lock
	Created time.Duration
	Result  Version // has an ID once the upload has been completed
}

// Part is one upload of a part. A completion may name any upload of a part, and ListParts shows the last.
type Part struct {
	Upload string
	Number int
	Content
}

// findUpload returns the request's upload, and whether it exists.
func (x *execution) findUpload() (Upload, bool) {
	i := slices.IndexFunc(x.Uploads, func(u Upload) bool { return u.ID == x.r.Upload })
	if i < 0 {
		return Upload{}, false
	}
	return x.Uploads[i], true
}

func (x *execution) uploadIsOpen() bool {
	u, ok := x.findUpload()
	return ok && u.Result.ID == ""
}

// WithoutUpload returns the bucket without an upload and its parts.
func (b Bucket) WithoutUpload(id string) Bucket {
	b.Uploads = slices.DeleteFunc(slices.Clone(b.Uploads), func(u Upload) bool { return u.ID == id })
	b.Parts = slices.DeleteFunc(slices.Clone(b.Parts), func(p Part) bool { return p.Upload == id })
	return b
}

func (x *execution) addUpload(u Upload) {
	x.Uploads = append(slices.Clone(x.Uploads), u)
	slices.SortFunc(x.Uploads, func(a, b Upload) int { return cmp.Compare(a.ID, b.ID) })
}

func (x *execution) createUpload() *Response {
	if code := x.checkNewLock(); code != "" {
		return fail(code)
	}
	x.addUpload(Upload{Key: x.r.Key, ID: x.env.NewID, Tags: x.r.Tags, Lock: x.r.Lock, Created: x.env.Created})
	return &Response{Version: Version{ID: x.env.NewID}}
}

func (x *execution) uploadPart() *Response {
	if !x.uploadIsOpen() {
		return fail(NoSuchUpload)
	}
	content := x.r.Content
	if x.r.Kind == UploadPartCopy {
		if x.p.Step == 0 {
			return x.readSource()
		}
		content = Content{ETag: x.p.Read.MD5, MD5: x.p.Read.MD5, Size: x.p.Read.Size}
	}

	x.Parts = append(slices.Clone(x.Parts), Part{Upload: x.r.Upload, Number: x.r.Part, Content: content})
	slices.SortStableFunc(x.Parts, func(a, b Part) int {
		return cmp.Or(cmp.Compare(a.Upload, b.Upload), cmp.Compare(a.Number, b.Number))
	})
	return &Response{Version: Version{Content: Content{ETag: content.ETag}}}
}

// completeUpload writes the object that consists of the named parts; Request.Content describes it.
func (x *execution) completeUpload() *Response {
	switch x.p.Step {
	case 0:
		return x.readParts()
	case 1:
		if code := x.write(x.p.Read); code != "" {
			return fail(code)
		}
		return nil
	}

	x.Bucket = x.WithoutUpload(x.r.Upload)
	x.addUpload(Upload{Key: x.r.Key, ID: x.r.Upload, Result: x.p.Written})
	return writeResponse(x.p.Written, "")
}

func (x *execution) readParts() *Response {
	u, ok := x.findUpload()
	switch {
	case ok && u.Result.ETag == x.r.Content.ETag: // a repetition gets the first response
		return writeResponse(u.Result, "")
	case !x.uploadIsOpen():
		return fail(NoSuchUpload)
	}

	for i, p := range x.r.Parts {
		if !slices.Contains(x.Parts, p) {
			return fail(InvalidPart)
		}
		if p.Size < cmp.Or(x.env.PartSizeMin, PartSizeMin) && i < len(x.r.Parts)-1 {
			return fail(EntityTooSmall)
		}
	}
	x.p.Read = Version{Content: x.r.Content, Tags: u.Tags, Lock: u.Lock, Created: u.Created}
	return nil
}

func (x *execution) abortUpload() *Response {
	switch open := x.uploadIsOpen(); {
	case x.p.Step == 0 && !open:
		return fail(NoSuchUpload)
	case x.p.Step == 0:
		return nil
	case open:
		x.Bucket = x.WithoutUpload(x.r.Upload)
	}
	return &Response{}
}

func (x *execution) listParts() *Response {
	if !x.uploadIsOpen() {
		return fail(NoSuchUpload)
	}
	var response Response
	for i, p := range x.Parts {
		replaced := i+1 < len(x.Parts) && x.Parts[i+1].Upload == p.Upload && x.Parts[i+1].Number == p.Number
		if p.Upload == x.r.Upload && !replaced {
			response.Parts = append(response.Parts, p)
		}
	}
	return &response
}
