package peopleapi

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"
	"unicode"

	"granary/core/api/admin/route"
	"granary/core/api/share"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// ShareSettings describes what a share link gives access to.
type ShareSettings struct {
	Bucket string `json:"bucket"`
	Prefix string `json:"prefix,omitempty"` // a folder, which ends with a slash; absent for the whole bucket
	// File makes a link that only downloads the current version of the object whose key is in prefix.
	File bool `json:"file,omitempty"`
	// Upload makes a link that only uploads new files. Other links only list and download.
	Upload bool `json:"upload,omitempty"`
	// FileBytesMax limits the size of each uploaded file. 0 means 5 GiB.
	FileBytesMax int64 `json:"max_file_bytes,omitempty"`
}

// ShareLink is a URL that gives everybody who has it access to a folder or a file.
type ShareLink struct {
	ID string `json:"id"`
	ShareSettings
	// OwnerName is the name of the owner, if it has one. Only the operators' list reports it.
	OwnerName string `json:"owner_name,omitempty"`
	// Owner is the user or access key whose permissions the link uses. The link ends when its owner does.
	Owner   string    `json:"owner"`
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	URL     string    `json:"url,omitempty"` // the secret link; absent from the operators' list, and from a bucket's
	// HasPassword is set if guests must also enter a password.
	HasPassword bool `json:"has_password,omitempty"`
	// Blocked is set if the link does not work because its bucket blocks public access.
	Blocked bool `json:"blocked,omitempty"`
	// BucketDeleted is set if the link has ended with its bucket. A new bucket of the same name does not revive it.
	BucketDeleted bool `json:"bucket_deleted,omitempty"`
	// InactiveReason is present if the link does not work now, for these or any other reasons.
	InactiveReason string `json:"inactive_reason,omitempty"`
	// Expired is set if the link has reached its expiry, by the node's clock.
	Expired bool `json:"expired,omitempty"`
}

// CreateMyShareLinkRequest is a request for a share link of the person who has signed in.
type CreateMyShareLinkRequest struct {
	ShareSettings
	ValidSeconds int64 `json:"valid_seconds"` // must be positive
	// Password, if set, must be entered by guests. It has at least 8 characters, and cannot be changed.
	Password string `json:"password,omitempty"`
	// CheckFolder refuses a folder without any objects, whose name is probably misspelt. A file is always checked.
	CheckFolder bool `json:"check_folder,omitempty"`
}

// CreateShareLinkRequest is an operator's request for a share link.
type CreateShareLinkRequest struct {
	CreateMyShareLinkRequest
	// Owner is a user, or an access key that belongs to no user. The default is the bucket's owner.
	Owner string `json:"owner,omitempty"`
}

func shareLinkOf(k identity.Key) ShareLink {
	return ShareLink{
		ID:           string(k.ID),
		Owner:        string(k.Parent),
		Created:      k.Created,
		Expires:      k.Expires,
		HasPassword:  k.Share.Password != "",
		Bucket:       k.Share.Bucket,
		Prefix:       k.Share.Prefix,
		File:         k.Share.File,
		Upload:       k.Share.Upload,
		FileBytesMax: k.Share.FileBytesMax,
	}
}

func (in CreateMyShareLinkRequest) validate() error {
	switch {
	case in.ValidSeconds <= 0:
		return route.BadRequest("a share link must expire: set valid_seconds")
	case strings.ContainsFunc(in.Prefix, unicode.IsControl):
		return route.BadRequest("prefix %.80q: want no control characters", in.Prefix)
	case !in.File && in.Prefix != "" && !strings.HasSuffix(in.Prefix, "/"):
		return route.BadRequest("prefix %.80q: want a folder that ends with a slash, or set file", in.Prefix)
	case in.File && (strings.HasSuffix(in.Prefix, "/") || !share.IsDownloadable(in.Prefix)):
		return route.BadRequest(`%.80q: want the key of a file, without the segments "." and ".."`, in.Prefix)
	case in.File && in.Upload:
		return route.BadRequest("a link to a file cannot upload")
	case in.FileBytesMax != 0 && !in.Upload:
		return route.BadRequest("only a link for uploads can limit the size of files")
	case in.FileBytesMax < 0 || in.FileBytesMax > share.FileBytesMax:
		return route.BadRequest("the size limit of each uploaded file can be at most %d GiB", share.FileBytesMax>>30)
	}
	return nil
}

// checkShareable refuses a link that would not work, because its owner lacks the permissions. This is only a
// courtesy: every use of the link is authorized again.
func (h *Handler) checkShareable(r route.Request, owner *identity.Caller, b *bucket.Bucket, s ShareSettings) error {
	from, _ := netip.ParseAddrPort(r.HTTP.RemoteAddr)
	actions, key := []policy.Action{"s3:ListBucket", "s3:GetObject"}, s.Prefix+"file"
	if s.Upload {
		actions = []policy.Action{"s3:PutObject"}
	} else if s.File {
		actions, key = []policy.Action{"s3:GetObject"}, s.Prefix
	}

	for _, action := range actions {
		probe := policy.Request{
			Action: action,
			Object: key,
			Peer:   from.Addr(),
			Time:   h.Env.Wall(),
			TLS:    strings.HasPrefix(h.Console.S3, "https:"),
		}
		if action == "s3:ListBucket" {
			probe.Object, probe.Param = "", func(name string) (string, bool) {
				value, sent := map[string]string{"prefix": s.Prefix, "delimiter": "/"}[name]
				return value, sent
			}
		}
		if d := b.Decide(owner, probe); !d.Allowed {
			return route.Forbidden(fmt.Sprintf(
				"%s cannot share %s/%s, because %s is refused: %s", owner.ID(), b.Name, s.Prefix, action, d.Rule),
				"")
		}
	}
	return nil
}

// checkTargetExists refuses a link to a missing file, or to a folder without objects.
func (h *Handler) checkTargetExists(r route.Request, owner *identity.Caller, b *bucket.Bucket, s ShareSettings) error {
	prefix := s.Prefix
	if prefix == "" || b.Source != nil { // an import may not have reached the folder yet
		return nil
	}
	if h.checkShareable(r, owner, b, ShareSettings{Bucket: b.Name, Prefix: prefix}) != nil {
		return nil // an owner who may only upload must not learn which folders exist
	}

	switch first, err := h.findFirstKey(r, b, prefix); {
	case err != nil:
		return err
	case s.File && first != prefix:
		return &route.Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_file",
			Hint:    "check the spelling",
			Message: fmt.Sprintf("bucket %s has no file %.200q", b.Name, prefix),
		}
	case first == "":
		return &route.Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_folder",
			Message: fmt.Sprintf("the folder %.200q of bucket %s has no files", prefix, b.Name),
			Hint:    "check the spelling, or add a file first",
		}
	}
	return nil
}

// findFirstKey returns the first object key with a prefix, or "" if there is none.
func (h *Handler) findFirstKey(r route.Request, b *bucket.Bucket, prefix string) (string, error) {
	for query := (object.ListQuery{Prefix: prefix, Max: object.PageMax}); ; {
		page, err := h.Objects.Lister().List(r.Ctx, b.ID, query)
		if len(page.Entries) > 0 {
			return string(page.Entries[0].Key), err
		}
		query.Token = page.NextToken
		if err != nil || !page.Truncated { // a page of deleted keys is empty
			return "", err
		}
	}
}

// putShareLink creates a link that uses the permissions of owner.
func (h *Handler) putShareLink(r route.Request, owner *identity.Caller, in CreateMyShareLinkRequest) (
	ShareLink, error) {
	expires, err := h.Access.ExpiryAfter(in.ValidSeconds)
	if err := cmp.Or(in.validate(), err); err != nil {
		return ShareLink{}, err
	}

	b, err := h.Buckets.Resolve(r.Ctx, in.Bucket)
	if err == nil {
		err = h.checkShareable(r, owner, &b, in.ShareSettings)
	}
	if err == nil {
		err = h.checkPublishing(r, owner, &b, in.ValidSeconds)
	}
	if err == nil && (in.CheckFolder || in.File) {
		err = h.checkTargetExists(r, owner, &b, in.ShareSettings)
	}

	s := &identity.Share{
		Bucket:        b.Name,
		BucketCreated: b.Created.UnixMilli(),
		Prefix:        in.Prefix,
		File:          in.File,
		Upload:        in.Upload,
		FileBytesMax:  in.FileBytesMax,
	}
	if err == nil && in.Password != "" {
		s.Password, err = h.Keys.HashSharePassword(r.Ctx, in.Password)
	}
	if err != nil {
		return ShareLink{}, err
	}

	k, err := h.Keys.IssueKey(r.Ctx, owner, identity.Key{Parent: owner.Key.ID, Expires: expires, Share: s})
	if err != nil {
		return ShareLink{}, err
	}
	link := shareLinkOf(k)
	link.URL = share.URL(h.Console.S3, k)
	return link, nil
}

// CreateShareLink serves POST /v1/share-links.
func (h *Handler) CreateShareLink(r route.Request, in CreateShareLinkRequest) (ShareLink, error) {
	id, err := h.Access.ResolveKeyID(in.Owner)
	if err == nil && id == "" {
		var b bucket.Bucket
		b, err = h.Buckets.Resolve(r.Ctx, in.Bucket)
		id = b.Owner
	}
	if err != nil {
		return ShareLink{}, err
	}

	owner, err := h.Keys.CallerFor(r.Ctx, id, "")
	if err != nil {
		return ShareLink{}, err
	}

	link, err := h.putShareLink(r, owner, in.CreateMyShareLinkRequest)
	if e, ok := errors.AsType[*route.Error](err); ok && e.Code == "no_such_folder" {
		e.Hint = "check the spelling, add --file to share a file, or --new-folder if the files will come later"
	}
	return link, err
}

// ListShareLinks serves GET /v1/share-links.
func (h *Handler) ListShareLinks(route.Request, route.NoBody) (out []ShareLink, err error) {
	all, err := h.Keys.Identities(identity.KindShareLink)
	if err == nil {
		out, err = h.describeLinks(all)
	}
	for i := range out {
		out[i].OwnerName = h.Keys.KeyName(all[i].Parent)
	}
	return out, err
}

// DeleteShareLink serves DELETE /v1/share-links/{id}.
func (h *Handler) DeleteShareLink(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	id := identity.KeyID(r.HTTP.PathValue("id"))
	k, err := h.Keys.Key(r.Ctx, id)
	switch {
	case k.Share != nil: // it may have expired
		err = h.Keys.DeleteKey(r.Ctx, id)
	case err == nil || errors.Is(err, identity.ErrNoSuchKey) || errors.Is(err, identity.ErrKeyExpired):
		err = &route.Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_share_link",
			Hint:    "see granary share list",
			Message: fmt.Sprintf("no such share link: %.40q", id),
		}
	}
	return route.EmptyResponse{}, err
}

// CreateMyShareLink serves POST /v1/my/share-links.
func (h *Handler) CreateMyShareLink(r route.Request, c *identity.Caller, in CreateMyShareLinkRequest) (
	ShareLink, error) {
	if err := h.admitCreation(c); err != nil {
		return ShareLink{}, err
	}
	return h.putShareLink(r, c, in)
}

// ListMyShareLinks serves GET /v1/my/share-links.
func (h *Handler) ListMyShareLinks(_ route.Request, c *identity.Caller, _ route.NoBody) (out []ShareLink, err error) {
	all, err := h.childrenOf(c, identity.KindShareLink)
	if err == nil {
		out, err = h.describeLinks(all)
	}
	for i := range out {
		out[i].URL = share.URL(h.Console.S3, all[i])
	}
	return out, err
}

// ListMyBucketLinks serves GET /v1/my/buckets/{name}/share-links. A missing bucket has no links, like one that the
// person cannot read.
func (h *Handler) ListMyBucketLinks(r route.Request, c *identity.Caller, _ route.NoBody) (out []ShareLink, err error) {
	b, err := h.Buckets.ByName(r.Ctx, r.HTTP.PathValue("name"))
	if errors.Is(err, bucket.ErrNoSuchBucket) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	all, err := h.Keys.LinksTo(b.Name)
	for i := 0; i < len(all) && err == nil; i++ {
		k := all[i]
		if !k.OpensBucket(b.Created) || !h.Env.Wall().Before(k.Expires) {
			continue
		}
		// The name of a file is revealed only to those who could also find it in a listing.
		if k.Parent == c.Principal.ID || h.checkShareable(r, c, &b, ShareSettings{Prefix: k.Share.Prefix}) == nil {
			var link ShareLink
			link, err = h.describeLink(k, &b)
			out = append(out, link)
		}
	}
	return out, err
}

// DeleteMyShareLink serves DELETE /v1/my/share-links/{id}.
func (h *Handler) DeleteMyShareLink(r route.Request, c *identity.Caller, _ route.NoBody) (route.EmptyResponse, error) {
	return h.deleteChild(r, c, identity.KindShareLink)
}
