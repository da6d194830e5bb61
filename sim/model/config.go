package model

import (
	"slices"
	"strings"
)

// Requests for the Config of a bucket. Those of S3 that have no entries to add are the matching Delete operations.
const (
	ImportKey            Kind = "ImportKey"
	DeleteKey            Kind = "DeleteKey"
	CreateUser           Kind = "CreateIdentity"
	DeleteUser           Kind = "DeleteIdentity"
	Allow                Kind = "GrantPermissions"  // adds grants, or removes a ban
	Deny                 Kind = "RevokePermissions" // removes grants, or adds a ban
	MakePublic           Kind = "MakePublic"
	MakePrivate          Kind = "MakePrivate" // without an entry to remove, it ends all public access
	SetPolicy            Kind = "SetPolicy"
	PutPolicy            Kind = "PutBucketPolicy"
	SetPublicAccessBlock Kind = "SetPublicAccessBlock"
	PutPublicAccessBlock Kind = "PutPublicAccessBlock"
	ChangeTags           Kind = "ChangeTags"
	PutBucketTagging     Kind = "PutBucketTagging"
	PutCORSRule          Kind = "PutCORSRule"
	RemoveCORSOrigin     Kind = "RemoveCORSOrigin"
	SetCORS              Kind = "SetCORS"
	PutCORS              Kind = "PutBucketCors"
	SetWebsite           Kind = "SetWebsite"
	DisableWebsite       Kind = "DisableWebsite"
	PutWebsite           Kind = "PutBucketWebsite"
	SetQuota             Kind = "SetQuota"
	SetEncryption        Kind = "SetEncryption"
	GetConfig            Kind = "GetBucket"
	// Probe is a request of a guest that changes nothing. The model determines only whether it is allowed.
	Probe Kind = "Probe"
)

// ConcernsConfig reports whether k is one of these requests.
func (k Kind) ConcernsConfig() bool {
	return wholeSections[k] != "" || slices.Contains([]Kind{ImportKey, DeleteKey, CreateUser, DeleteUser, Allow, Deny,
		MakePublic, MakePrivate, SetPolicy, PutPolicy, ChangeTags, PutCORSRule, RemoveCORSOrigin, GetConfig, Probe}, k)
}

// Error codes of these requests, and the options of Block Public Access.
const (
	GuestExists   = "GuestExists"
	NoSuchGuest   = "NoSuchGuest"
	NoSuchRule    = "NoSuchRule"
	PublicBlocked = "PublicBlocked"

	BlockPublicPolicy     = "BlockPublicPolicy"
	RestrictPublicBuckets = "RestrictPublicBuckets"
)

// Config is a sorted set of a bucket's access rules and of the settings that do not affect its objects. Each guest uses
// only one bucket, so the set includes the guests themselves.
type Config []Entry

// Entry is the smallest part of a Config that a request can change. Its section determines which fields it has.
type Entry struct {
	Section Section `json:"section,omitempty"`
	Guest   string  `json:"guest,omitempty"` // an access key ID or user/NAME; empty for everybody
	Action  Action  `json:"action,omitempty"`
	Name    string  `json:"name,omitempty"`  // a key prefix, an option, an origin or the key of a tag
	Value   string  `json:"value,omitempty"` // no two entries of a Config differ only in this
}

// Section is the type of an Entry.
type Section string

// The sections of a Config.
const (
	Users          Section = "user"
	Keys           Section = "key" // the guest is an access key, or a user who has one
	Grants         Section = "grant"
	PrefixGrants   Section = "prefix-grant"
	PublicPrefixes Section = "public"    // the Value "list" also allows List
	Bans           Section = "ban"       // on deleting versions
	Statements     Section = "statement" // written by hand; the Value is Allow or Deny
	PublicBlock    Section = "block"
	BucketTags     Section = "tag"
	CORS           Section = "cors"
	Website        Section = "website"
	Quota          Section = "quota"
	Encryption     Section = "encryption"
)

// Action is what a guest does with a key.
type Action string

// The actions. Grants have only the first two.
const (
	Read          Action = "s3:GetObject"
	Write         Action = "s3:PutObject"
	List          Action = "s3:ListBucket"
	DeleteVersion Action = "s3:DeleteObjectVersion"
)

// Access holds the arguments of a request for a Config.
type Access struct {
	Guest  string  `json:"guest,omitempty"` // who is created, deleted or probing; empty for an anonymous probe
	Add    []Entry `json:"add,omitempty"`
	Remove []Entry `json:"remove,omitempty"`
	Action Action  `json:"action,omitempty"` // of a probe
	Prefix string  `json:"prefix,omitempty"` // of the key of a probe
}

// GuestEntry returns the entry that says that a guest exists.
func GuestEntry(guest string) Entry {
	if strings.HasPrefix(guest, "user/") {
		return Entry{Section: Users, Guest: guest}
	}
	return Entry{Section: Keys, Guest: guest}
}

// IsGuest reports whether the entry belongs to a guest and not to the bucket.
func (e Entry) IsGuest() bool { return e.Section == Users || e.Section == Keys }

func (e Entry) is(o Entry) bool { return e == o }

func (e Entry) replaces(o Entry) bool {
	o.Value = e.Value
	return e == o
}

func (e Entry) inPolicy() bool {
	return e.Section == PrefixGrants || e.Section == PublicPrefixes || e.Section == Bans || e.Section == Statements
}

func (e Entry) isPublic() bool { return e.inPolicy() && e.Guest == "" && !e.Denies() }

// Denies reports whether the entry is a policy statement with the effect Deny.
func (e Entry) Denies() bool {
	return e.Section == Bans || (e.Section == Statements && e.Value == "Deny")
}

// wholeSections has the requests that replace a whole section.
var wholeSections = map[Kind]Section{
	SetPublicAccessBlock: PublicBlock,
	PutPublicAccessBlock: PublicBlock,
	PutBucketTagging:     BucketTags,
	SetCORS:              CORS,
	PutCORS:              CORS,
	SetWebsite:           Website,
	DisableWebsite:       Website,
	PutWebsite:           Website,
	SetQuota:             Quota,
	SetEncryption:        Encryption,
}

// Adds returns the entries that a successful request adds.
func (r *Request) Adds() []Entry {
	switch r.Kind {
	case ImportKey:
		return []Entry{{Section: Keys, Guest: r.Access.Guest}}
	case CreateUser:
		return []Entry{GuestEntry(r.Access.Guest)}
	}
	return r.Access.Add
}

// Removes reports whether a successful request removes e. A request keeps all that it does not concern, and a new
// bucket or guest inherits nothing from an earlier one with its name.
func (r *Request) Removes(e Entry) bool {
	a := &r.Access
	switch {
	case slices.Contains(r.Adds(), e):
		return false
	case r.Kind == CreateBucket || r.Kind == DeleteBucket:
		return !e.IsGuest()
	case r.Kind == DeleteKey || r.Kind == DeleteUser || slices.Contains(r.Adds(), GuestEntry(a.Guest)):
		return e.Guest == a.Guest
	case r.Kind == SetPolicy || r.Kind == PutPolicy:
		return e.inPolicy()
	case r.Kind == MakePrivate && len(a.Remove) == 0:
		return e.isPublic()
	}
	return e.Section == wholeSections[r.Kind] || slices.ContainsFunc(a.Add, e.replaces) ||
		slices.ContainsFunc(a.Remove, e.replaces)
}

// With returns the Config after a successful request. The import of a key that exists changes nothing.
func (c Config) With(r *Request) Config {
	if r.Kind == ImportKey && slices.Contains(c, r.Adds()[0]) {
		return c
	}
	return NewConfig(append(slices.DeleteFunc(slices.Clone(c), r.Removes), r.Adds()...))
}

// NewConfig sorts the entries in place, and removes duplicates.
func NewConfig(entries []Entry) Config {
	slices.SortFunc(entries, func(a, b Entry) int {
		return slices.Compare([]string{string(a.Section), a.Guest, string(a.Action), a.Name, a.Value},
			[]string{string(b.Section), b.Guest, string(b.Action), b.Name, b.Value})
	})
	return slices.Compact(entries)
}
