package driver

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/generator"
)

// keyOf returns the access key of a guest. A new guest with the same name gets the same one, so that it works again
// if anything is inherited.
func keyOf(guest string) Credentials {
	if guest == "" {
		return Credentials{}
	}
	return Credentials{ID: strings.Replace(guest, "user/", "key-of-", 1), Secret: hashOf([]byte(guest))}
}

// configCodes translates the error codes of S3 and of the admin API to those of the model.
var configCodes = map[string]string{
	"no_such_bucket":     model.NoSuchBucket,
	"no_such_rule":       model.NoSuchRule,
	"public_blocked":     model.PublicBlocked,
	"identity_exists":    model.GuestExists,
	"no_such_key":        model.NoSuchGuest,
	"no_such_identity":   model.NoSuchGuest,
	"InvalidAccessKeyId": model.NoSuchGuest,
	// The only mistake that a generated policy can have is an unknown principal.
	"malformed_policy": model.NoSuchGuest,
	"MalformedPolicy":  model.NoSuchGuest,
}

// sendConfigRequest sends a request for which Kind.ConcernsConfig holds, and records it.
func (d *Driver) sendConfigRequest(id, node int, r model.Request) (answered bool) {
	op, m := d.begin(id, node, r), d.encodeConfigRequest(&r)
	reply, outcome, code := d.exchange(id, node, m)
	if m.API == Admin && reply.Status >= 400 {
		outcome, code = classifyAdminError(reply)
	}

	response := model.Response{Error: cmp.Or(configCodes[code], code)}
	switch {
	case r.Kind == model.Probe && (code == model.NoSuchKey || code == "BadDigest" || code == model.InvalidArgument):
		response.Error = ""
	case r.Kind == model.PutPolicy && code == model.AccessDenied:
		response.Error = model.PublicBlocked
	case m.API == Admin && r.Access.Guest != "" && outcome == checker.Refused && reply.Status != 0:
		outcome = checker.Unknown // the first step of a guest's creation or deletion may have succeeded
	case m.API == Admin && r.Access.Guest == "" && code == "":
		var err error
		if response.Config, err = decodeConfig(reply.Body); err != nil {
			response = malformed(err)
		}
	}
	d.end(op, outcome, response)
	return outcome == checker.Answered
}

// classifyAdminError is like classify, for an error of the admin API.
func classifyAdminError(reply Reply) (checker.Outcome, string) {
	var e struct{ Code, Message string }
	if err := json.Unmarshal(reply.Body, &e); err != nil {
		return checker.Answered, malformed(err).Error
	}
	if e.Code == "unavailable" || e.Code == "not_ready" {
		return checker.Refused, e.Code + ": " + e.Message
	}
	return classify(reply.Status, e.Code, e.Message)
}

// probeAll reads the Config of a bucket that has had one, and probes each action of each guest on each prefix.
func (d *Driver) probeAll(b *bucket) (answered bool) {
	guests, configured := []string{""}, false
	for _, op := range d.history.Ops {
		configured = configured || (op.Bucket == b.name && op.Kind.ConcernsConfig())
		if op.Bucket == b.name && !slices.Contains(guests, op.Access.Guest) {
			guests = append(guests, op.Access.Guest)
		}
	}
	if !configured {
		return true
	}
	ask := func(kind model.Kind, a model.Access) bool {
		id, r := d.newID(), model.Request{Kind: kind, Bucket: b.name, Access: a}
		return d.insist(func(node int) bool { return d.sendConfigRequest(id, node, r) })
	}

	answered = ask(model.GetConfig, model.Access{})
	var tasks []func()
	for _, guest := range guests {
		for _, prefix := range generator.GuestPrefixes {
			tasks = append(tasks, d.cluster.Go(func() {
				for _, action := range []model.Action{model.Read, model.Write, model.List, model.DeleteVersion} {
					if answered && !ask(model.Probe, model.Access{Guest: guest, Action: action, Prefix: prefix}) {
						answered = false
					}
				}
			}))
		}
	}
	waitAll(tasks)
	return answered
}

// encodeProbe returns a request that stores nothing: if it is allowed, it fails for another reason, or only reads.
func (d *Driver) encodeProbe(bucket string, a *model.Access) Message {
	m := d.newMessage(http.MethodGet, "/"+bucket+"/"+a.Prefix+"probe")
	switch m.Key = keyOf(a.Guest); a.Action {
	case model.List:
		m.Target = "/" + bucket + "?list-type=2&prefix=" + url.QueryEscape(a.Prefix)
	case model.Write:
		m = withDocument(m, "the body of the digest")
		m.Method, m.Body = http.MethodPut, []byte("another body")
	case model.DeleteVersion:
		m.Method, m.Target = http.MethodDelete, m.Target+"?versionId=malformed"
	}
	return m
}

// fields is a JSON object.
type fields = map[string]any

func adminMessage(method, target string, body any) Message {
	m := Message{API: Admin, Method: method, Target: "/v1/" + target, Header: http.Header{}}
	if body != nil {
		m.Body, _ = json.Marshal(body) // it has only JSON values
		m.Header.Set("Content-Type", "application/json")
	}
	return m
}

func (d *Driver) encodeConfigRequest(r *model.Request) Message {
	a := &r.Access
	switch r.Kind {
	case model.Probe:
		return d.encodeProbe(r.Bucket, a)
	case model.ImportKey:
		key := fields{"id": keyOf(a.Guest).ID, "secret": keyOf(a.Guest).Secret, "reuse_name": true}
		if model.GuestEntry(a.Guest).Section == model.Users {
			key["user"] = a.Guest
		}
		return adminMessage(http.MethodPost, "keys/import", key)
	case model.DeleteKey:
		return adminMessage(http.MethodDelete, "keys/"+a.Guest, nil)
	case model.CreateUser:
		return adminMessage(http.MethodPost, "identities", fields{"id": a.Guest, "reuse_name": true})
	case model.DeleteUser:
		return adminMessage(http.MethodDelete, "identities/"+url.PathEscape(a.Guest), nil)
	case model.PutPolicy, model.PutPublicAccessBlock, model.PutBucketTagging, model.PutCORS, model.PutWebsite:
		resource, document := encodeS3Setting(r)
		if len(a.Add) == 0 {
			return d.newMessage(http.MethodDelete, "/"+r.Bucket+"?"+resource)
		}
		return withDocument(d.newMessage(http.MethodPut, "/"+r.Bucket+"?"+resource), "%s", document)
	}
	method, resource, body := encodeAdminSetting(r)
	return adminMessage(method, "buckets/"+r.Bucket+resource, body)
}

func encodeS3Setting(r *model.Request) (resource, document string) {
	each := func(encode func(model.Entry) string) (all string) {
		for _, e := range r.Access.Add {
			all += encode(e)
		}
		return all
	}
	switch r.Kind {
	case model.PutPolicy:
		text, _ := json.Marshal(encodePolicy(r)) // it has only JSON values
		return "policy", string(text)
	case model.PutPublicAccessBlock:
		return "publicAccessBlock",
			element("PublicAccessBlockConfiguration", each(func(e model.Entry) string { return element(e.Name, true) }))
	case model.PutBucketTagging:
		tags := each(func(e model.Entry) string { return tagElements(e.Name + "=" + e.Value) })
		return "tagging", element("Tagging", element("TagSet", tags))
	case model.PutCORS:
		return "cors", element("CORSConfiguration", each(func(e model.Entry) string {
			return element("CORSRule",
				element("ID", e.Value)+element("AllowedOrigin", e.Name)+element("AllowedMethod", "GET"))
		}))
	}
	return "website", element("WebsiteConfiguration",
		each(func(e model.Entry) string { return element("IndexDocument", element("Suffix", e.Value)) }))
}

func encodeAdminSetting(r *model.Request) (method, resource string, body any) {
	entries, removes := slices.Concat(r.Access.Add, r.Access.Remove), len(r.Access.Remove) > 0
	var e model.Entry
	if len(entries) > 0 {
		e = entries[0]
	}
	rule := fields{"ID": e.Value, "AllowedOrigins": []string{e.Name}, "AllowedMethods": []string{"GET"}}
	grants := func(a model.Action) bool {
		return slices.ContainsFunc(entries, func(e model.Entry) bool { return e.Action == a })
	}

	switch r.Kind {
	case model.Allow, model.Deny:
		return http.MethodPost, map[model.Kind]string{model.Allow: "/allow", model.Deny: "/deny"}[r.Kind],
			fields{
				"key":             e.Guest,
				"prefix":          e.Name,
				"read":            grants(model.Read),
				"write":           grants(model.Write),
				"delete_versions": e.Section == model.Bans,
			}
	case model.MakePublic:
		return http.MethodPost, "/public", fields{"prefix": e.Name, "list": e.Value != ""}
	case model.MakePrivate:
		return http.MethodPost, "/private", fields{"prefix": e.Name, "all": !removes}
	case model.SetPolicy:
		if len(entries) == 0 {
			return http.MethodPut, "/policy", fields{}
		}
		return http.MethodPut, "/policy", fields{"policy": encodePolicy(r)}
	case model.SetPublicAccessBlock:
		options := fields{}
		for _, e := range entries {
			options[e.Name] = true
		}
		return http.MethodPut, "/public-access-block", options
	case model.ChangeTags:
		if removes {
			return http.MethodPost, "/tags", fields{"remove": []string{e.Name}}
		}
		return http.MethodPost, "/tags", fields{"set": fields{e.Name: e.Value}}
	case model.PutCORSRule:
		return http.MethodPost, "/cors/rules", rule
	case model.RemoveCORSOrigin:
		return http.MethodPost, "/cors/remove", fields{"origin": e.Name}
	case model.SetCORS:
		return http.MethodPut, "/cors", fields{"CORSRules": []fields{rule}[:len(entries)]}
	case model.SetWebsite:
		return http.MethodPut, "/website", fields{"index": e.Value}
	case model.DisableWebsite:
		return http.MethodDelete, "/website", nil
	case model.SetQuota:
		return http.MethodPut, "/quota", fields{"quota_bytes": json.Number(cmp.Or(e.Value, "0"))}
	case model.SetEncryption:
		return http.MethodPut, "/encryption", fields{"block_sse_c": len(entries) > 0}
	case model.GetConfig:
		return http.MethodGet, "", nil
	}
	panic("driver: cannot encode " + r.Kind)
}

// encodePolicy returns a policy whose statements have no Sid, unlike those of commands.
func encodePolicy(r *model.Request) fields {
	var statements []fields
	for _, e := range r.Access.Add {
		statements = append(statements, fields{
			"Effect":    e.Value,
			"Action":    []model.Action{e.Action},
			"Principal": fields{"AWS": []string{cmp.Or(e.Guest, "*")}},
			"Resource":  []string{"arn:aws:s3:::" + r.Bucket + "/" + e.Name + "*"},
		})
	}
	return fields{"Version": "2012-10-17", "Statement": statements}
}

// bucketInfo is the admin API's description of a bucket.
type bucketInfo struct {
	Owner          string
	Grants         []grantInfo
	PrefixGrants   []grantInfo `json:"prefix_grants"`
	PublicPrefixes []struct {
		Prefix string
		List   bool
	} `json:"public_prefixes"`
	Policy struct{ Statement []statementInfo }
	Block  struct{ BlockPublicPolicy, RestrictPublicBuckets bool } `json:"public_access_block"`

	Tags      map[string]string
	CORSRules []struct {
		ID             string
		AllowedOrigins []string
	}
	Website   struct{ Index string }
	Quota     json.Number `json:"quota_bytes"`
	BlockSSEC bool        `json:"block_sse_c"`
}

type grantInfo struct {
	Key, Prefix string
	Read, Write bool
}

type statementInfo struct {
	Sid, Effect      string
	Principal        json.RawMessage
	Action, Resource []string
}

// decodeConfig returns the Config in a bucketInfo.
func decodeConfig(body []byte) (model.Config, error) {
	var info bucketInfo
	if err := json.Unmarshal(body, &info); err != nil {
		return nil, err
	}
	var entries []model.Entry
	add := func(present bool, e model.Entry) {
		if present {
			entries = append(entries, e)
		}
	}

	for _, g := range slices.Concat(info.Grants, info.PrefixGrants) {
		section := model.Grants
		if g.Prefix != "" {
			section = model.PrefixGrants
		}
		if g.Key == info.Owner {
			continue
		}
		add(g.Read, model.Entry{Section: section, Guest: g.Key, Action: model.Read, Name: g.Prefix})
		add(g.Write, model.Entry{Section: section, Guest: g.Key, Action: model.Write, Name: g.Prefix})
	}
	for _, p := range info.PublicPrefixes {
		add(p.List, model.Entry{Section: model.PublicPrefixes, Name: p.Prefix, Value: "list"})
		add(!p.List, model.Entry{Section: model.PublicPrefixes, Name: p.Prefix})
	}
	for _, s := range info.Policy.Statement {
		if s.Sid != "" && s.Effect == "Allow" {
			continue // it is one of the above
		}
		e, err := s.entry()
		if err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	add(info.Block.BlockPublicPolicy, model.Entry{Section: model.PublicBlock, Name: model.BlockPublicPolicy})
	add(info.Block.RestrictPublicBuckets, model.Entry{Section: model.PublicBlock, Name: model.RestrictPublicBuckets})

	for _, key := range slices.Sorted(maps.Keys(info.Tags)) {
		add(true, model.Entry{Section: model.BucketTags, Name: key, Value: info.Tags[key]})
	}
	for _, rule := range info.CORSRules {
		add(true, model.Entry{Section: model.CORS, Name: strings.Join(rule.AllowedOrigins, " "), Value: rule.ID})
	}
	add(info.Website.Index != "", model.Entry{Section: model.Website, Value: info.Website.Index})
	add(info.Quota != "", model.Entry{Section: model.Quota, Value: string(info.Quota)})
	add(info.BlockSSEC, model.Entry{Section: model.Encryption})
	return model.NewConfig(entries), nil
}

// entry decodes a ban, or a statement of encodePolicy.
func (s statementInfo) entry() (model.Entry, error) {
	var principal struct{ AWS []string }
	if err := json.Unmarshal(s.Principal, &principal); err != nil {
		return model.Entry{}, err
	}
	if len(principal.AWS) != 1 || len(s.Action) != 1 || len(s.Resource) != 1 {
		return model.Entry{}, fmt.Errorf("no request has written the statement %s", s)
	}

	guest := strings.TrimPrefix(principal.AWS[0], "*")
	if s.Sid != "" {
		return model.Entry{Section: model.Bans, Guest: guest}, nil
	}
	_, pattern, _ := strings.Cut(s.Resource[0], "/")
	return model.Entry{
		Section: model.Statements,
		Guest:   guest,
		Action:  model.Action(s.Action[0]),
		Name:    strings.TrimSuffix(pattern, "*"),
		Value:   s.Effect,
	}, nil
}
