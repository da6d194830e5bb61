package applycmd

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
	"granary/core/s3/cors"
	"granary/core/s3/importstate"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/bucketcmd"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
)

// bucketManifest declares a bucket. A setting that is nil is left unchanged.
type bucketManifest struct {
	Owner string   `toml:"owner"`
	Read  []string `toml:"read"`
	Write []string `toml:"write"`

	Aliases    *[]string `toml:"aliases"`
	Versioning *bool     `toml:"versioning"`
	ObjectLock *struct {
		Mode      string   `toml:"mode"`
		Retention app.Days `toml:"retention"`
	} `toml:"object_lock"`
	MaxRetention *app.Days                      `toml:"max_retention"`
	Lifecycle    *[]bucketcmd.LifecycleRuleSpec `toml:"lifecycle"`

	Public        *[]bucketapi.PublicPrefix `toml:"public"`
	PolicyFile    *string                   `toml:"policy_file"`
	BlockPublic   *bool                     `toml:"block_public"`
	ACLs          *bool                     `toml:"acls"`
	ACLPublicList *bool                     `toml:"acl_public_list"`
	Website       *websiteSpec              `toml:"website"`
	CORS          *[]bucketcmd.CORSRuleSpec `toml:"cors"`

	Notify    *[]webhookSpec   `toml:"notify"`
	Replicate *replicationSpec `toml:"replicate"`
	Quota     *struct {
		Size    string `toml:"size"`
		Objects int64  `toml:"objects"`
	} `toml:"quota"`
	Consistency  *string `toml:"consistency"`
	StorageClass *string `toml:"storage_class"`
	OfflineReads *struct {
		MaxAge   app.Duration `toml:"max_age"`
		Listings bool         `toml:"listings"`
	} `toml:"offline_reads"`
	Tags      *map[string]string `toml:"tags"`
	BlockSSEC *bool              `toml:"block_sse_c"`
}

type websiteSpec struct {
	Enabled *bool  `toml:"enabled"` // true if nil
	Index   string `toml:"index"`
	Error   string `toml:"error"`
}

// webhookSpec declares a private webhook by its URL, or selects a shared one by its name.
type webhookSpec struct {
	URL     string   `toml:"url"`
	Webhook string   `toml:"webhook"`
	Events  []string `toml:"events"`
	Prefix  string   `toml:"prefix"`
	Suffix  string   `toml:"suffix"`

	AllowHTTP bool `toml:"allow_http"`
}

// replicationSpec declares a replication target. The zero value disables replication.
type replicationSpec struct {
	URL              string `toml:"url"`
	Bucket           string `toml:"bucket"`
	Region           string `toml:"region"`
	Key              string `toml:"key"`
	SecretEnv        string `toml:"secret_env"` // name of the environment variable that holds the secret
	Prefix           string `toml:"prefix"`
	Deletions        bool   `toml:"deletions"`
	AllowDotSegments bool   `toml:"allow_dot_segments"`
	K2VEndpoint      string `toml:"k2v_endpoint"`
	AllowHTTP        bool   `toml:"allow_http"`
}

// settingsPlan plans the changes to the settings of one bucket.
type settingsPlan struct {
	*applyPlan
	now  bucketapi.Bucket // has the default settings if the bucket has yet to be created
	want bucketManifest
}

// addChange plans an operation on the bucket.
func addChange[In, Out any](p *settingsPlan, op route.ResourceOperation[In, Out], in In, format string, args ...any) {
	p.addStep(func() error { return app.Call(p.a, op.For(p.now.Name), in, nil) }, "%s: %s", p.now.Name,
		fmt.Sprintf(format, args...))
}

// isValid records err as a problem of a setting, and reports whether it is nil.
func (p *settingsPlan) isValid(setting string, err error) bool {
	if err != nil {
		p.addProblem("buckets.%s.%s: %v", p.now.Name, setting, err)
	}
	return err == nil
}

// sameJSON reports whether two values have the same encoding in the admin API.
func sameJSON(a, b any) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// planAll plans all settings, in an order in which no change is refused because of a later one.
func (p *settingsPlan) planAll() {
	p.planVersioningAndLock()
	p.planPublicAccess()
	p.planWebsite()
	p.planCORS()
	p.planNotifications()
	p.planReplication()
	p.planLimits()
	p.planTags()
	p.planAliases()
	if want := p.want.BlockSSEC; want != nil && *want != p.now.BlockSSEC {
		addChange(p, admin.SetEncryption, bucketapi.SetEncryptionRequest{BlockSSEC: *want}, "%s SSE-C uploads",
			display.Choose(*want, "block", "allow"))
	}
	p.planLifecycle() // last, so that nothing expires before it is protected
}

func (p *settingsPlan) planVersioningAndLock() {
	lock := p.want.ObjectLock
	if want := p.want.Versioning; want != nil && !*want && (lock != nil || p.now.ObjectLock) {
		p.isValid("versioning", bucket.ErrVersioningRequired)
	} else if want != nil && *want != (p.now.Versioning == bucketapi.VersioningEnabled) {
		addChange(p, admin.SetVersioning, bucketapi.SetVersioningRequest{Enabled: want}, "%s versioning",
			display.Choose(*want, "enable", "suspend"))
	} else if want != nil && *want {
		// A bucket reads as versioned even if that change was interrupted before all nodes enforced it.
		addChange(p, admin.SetVersioning, bucketapi.SetVersioningRequest{Enabled: want}, "confirm versioning")
		p.steps[len(p.steps)-1].isRepetition = true
	}

	oldLimit := p.now.MaxRetentionDays
	limit := int(*cmp.Or(p.want.MaxRetention, new(app.Days(oldLimit))))
	planLimit := func() {
		addChange(p, admin.SetMaxRetention, lockapi.SetMaxRetentionRequest{Days: &limit},
			"set the maximum retention to %s", bucketcmd.DescribeMaxRetention(
				bucketapi.Bucket{MaxRetentionDays: limit})[0])
	}

	// The maximum must never be below the default retention, so raise it first and lower it last.
	raises := oldLimit > 0 && (limit == 0 || limit > oldLimit)
	if raises {
		planLimit()
	}

	retention := p.now.DefaultRetention
	if lock != nil {
		retention = bucketapi.Retention{Mode: lock.Mode, Days: int(lock.Retention)}
		p.planObjectLock(retention)
	}
	if limit > 0 && retention.TotalDays() > limit {
		p.isValid("max_retention", errors.New("it is shorter than the default retention"))
	}
	if !raises && limit != oldLimit {
		planLimit()
	}
}

func (p *settingsPlan) planObjectLock(want bucketapi.Retention) {
	now := p.now.DefaultRetention
	isUnchanged := p.now.ObjectLock && now.Mode == want.Mode && now.TotalDays() == want.TotalDays()
	if !p.isValid("object_lock", want.Validate()) || isUnchanged {
		return
	}
	text := "set object lock, " + bucketcmd.FormatDefaultRetention(want)
	if effects := bucketapi.IrreversibleEffects(p.now, want); effects != "" {
		text += " (IRREVERSIBLE: " + effects + ")"
	}
	addChange(p, admin.SetObjectLock, bucketapi.SetObjectLockRequest{Retention: want, Confirm: true}, "%s", text)
}

func (p *settingsPlan) planLifecycle() {
	if p.want.Lifecycle == nil {
		return
	}
	var want lifecycle.Rules
	for _, s := range *p.want.Lifecycle {
		if !p.isValid("lifecycle", s.CheckTransitionClass()) {
			return
		}
		want = append(want, s.ApplyTo(lifecycle.Rule{}))
	}

	if len(want) > 0 && !p.isValid("lifecycle", want.CheckAndAssignIDs()) {
		return
	}
	for _, r := range p.now.Lifecycle {
		if !slices.ContainsFunc(want, func(w lifecycle.Rule) bool { return w.ID == r.ID }) {
			addChange(p, admin.RemoveLifecycleRule, bucketapi.RemoveLifecycleRuleRequest{ID: r.ID},
				"remove the lifecycle rule %s", bucketcmd.FormatLifecycleRule(r))
		}
	}

	for _, w := range want {
		if !slices.ContainsFunc(p.now.Lifecycle, func(r lifecycle.Rule) bool { return sameJSON(r, w) }) {
			addChange(p, admin.PutLifecycleRule, w, "set the lifecycle rule %s%s", bucketcmd.FormatLifecycleRule(w),
				p.describeDeletions(w))
		}
	}
}

// describeDeletions returns a further line for the plan if a lifecycle rule may delete existing objects.
func (p *settingsPlan) describeDeletions(rule lifecycle.Rule) string {
	if p.now.ID == "" { // the bucket has yet to be created
		return ""
	}
	var effect bucketapi.LifecycleRuleEffect
	if err := app.Call(p.a, admin.PreviewLifecycleRule.For(p.now.Name), rule, &effect); err != nil {
		// A token that may only read can still list the changes.
		effect.Warning = "cannot count the existing objects that this rule would delete: " + err.Error()
	}
	return display.Choose(effect.Warning == "", "", "\n  ! "+effect.Warning)
}

// planPublicAccess plans the public access block, the policy and the ACLs.
func (p *settingsPlan) planPublicAccess() {
	now := *cmp.Or(p.now.PublicAccessBlock, &policy.PublicAccessBlock{})
	block := now
	if p.want.BlockPublic != nil {
		block = bucketcmd.FullPublicAccessBlock(*p.want.BlockPublic)
	}

	// The block can hide public access that the manifest revokes, so it is removed only after the revocations.
	unblocks, unblock := block != now && !*p.want.BlockPublic, func() {}
	if unblocks {
		unblock = sync.OnceFunc(func() {
			addChange(p, admin.SetPublicAccessBlock, block, "remove the public access block")
		})
		if now.BlockPublicPolicy { // it would reject a revocation that leaves other public access
			editable := now
			editable.BlockPublicPolicy = false
			addChange(p, admin.SetPublicAccessBlock, editable, "turn off BlockPublicPolicy")
		}
	}
	publicList := *cmp.Or(p.want.ACLPublicList, new(false))
	if !publicList {
		p.planACLs(unblocks && now.IgnorePublicAcls)
	}

	site := p.want.Website
	switch {
	case p.want.PolicyFile != nil && p.want.Public != nil:
		p.isValid("public", errors.New("it cannot be combined with policy_file, which replaces the whole policy"))
	case p.want.PolicyFile != nil:
		p.planPolicyFile(*p.want.PolicyFile)
	case p.want.Public != nil:
		p.planPublicPrefixes(*p.want.Public, block, unblock)
	case site != nil && *cmp.Or(site.Enabled, new(true)) && !p.now.Public:
		p.planPublicPrefixes([]bucketapi.PublicPrefix{{}}, block, unblock)
	}

	unblock()
	if publicList {
		p.planACLs(false)
	}
	if block != now && *p.want.BlockPublic {
		addChange(p, admin.SetPublicAccessBlock, block, "block all public access")
	}
}

// planACLs plans the ACLs. If hidden is set, the bucket may have a public ACL that p.now does not show.
func (p *settingsPlan) planACLs(hidden bool) {
	acls, list := *cmp.Or(p.want.ACLs, &p.now.ACLs), p.want.ACLPublicList
	mayHaveHiddenACL := acls && hidden
	setsListing := list != nil && (*list != p.now.PublicList || mayHaveHiddenACL)
	if list != nil && *list && !acls {
		p.isValid("acl_public_list", errors.New("it requires acls = true"))
	} else if acls != p.now.ACLs || setsListing {
		addChange(p, admin.SetACLs, bucketapi.SetACLsRequest{Enabled: acls, PublicList: list}, "%s ACLs, %s anonymous "+
			"listings", display.Choose(acls, "enable", "disable"),
			display.Choose(acls && *cmp.Or(list, &p.now.PublicList), "with", "without"))
		if acls && !p.now.ACLs { // the node may refuse this step, which must not hold up a revocation
			n := len(p.steps) - 1
			p.steps, p.lastSteps = p.steps[:n], append(p.lastSteps, p.steps[n])
		}
	}
}

// planPublicPrefixes plans the revocations, then calls unblock, and then plans the grants.
func (p *settingsPlan) planPublicPrefixes(want []bucketapi.PublicPrefix, block policy.PublicAccessBlock,
	unblock func()) {
	indexOf := func(prefix string) int {
		return slices.IndexFunc(want, func(w bucketapi.PublicPrefix) bool { return w.Prefix == prefix })
	}
	for _, now := range p.now.PublicPrefixes {
		if indexOf(now.Prefix) < 0 {
			addChange(p, admin.MakePrivate, bucketapi.MakePrivateRequest{Prefix: now.Prefix}, "revoke %s",
				bucketcmd.FormatPublicPrefix(now))
		}
	}

	unblock()
	for i, w := range want {
		switch {
		case indexOf(w.Prefix) < i:
			p.isValid("public", fmt.Errorf("the prefix %q is listed twice", w.Prefix))
		case !p.isValid("public", bucketapi.CheckPolicyPrefix(w.Prefix)), slices.Contains(p.now.PublicPrefixes, w):
		case block.BlockPublicPolicy || block.RestrictPublicBuckets:
			p.isValid("public", errors.New("the public access block forbids it: set block_public = false"))
		default:
			addChange(p, admin.MakePublic, w, "allow %s", bucketcmd.FormatPublicPrefix(w))
		}
	}
}

func (p *settingsPlan) planPolicyFile(file string) {
	file = p.resolvePath(file)
	document, err := bucketcmd.ReadPolicy(p.now.Name, file)
	if !p.isValid("policy_file", err) {
		return
	}
	var now, want any // each stays nil if there is no policy
	json.Unmarshal(p.now.Policy, &now)
	json.Unmarshal(document, &want)
	if !reflect.DeepEqual(now, want) {
		addChange(p, admin.SetPolicy, bucketapi.SetPolicyRequest{Policy: document}, "%s",
			display.Choose(file == "", "remove the policy", "replace the whole policy with "+file))
	}
}

func (p *settingsPlan) planWebsite() {
	spec, now := p.want.Website, p.now.Website
	if spec == nil {
		return
	}
	want := bucketapi.Website{Index: cmp.Or(spec.Index, bucketcmd.DefaultIndexDocument), Error: spec.Error}
	enabled := *cmp.Or(spec.Enabled, new(true))
	if now != nil && (!enabled || now.RedirectAll != "") {
		addChange(p, admin.DisableWebsite, nil, "disable the website (%s)", bucketcmd.DescribeWebsite(p.now)[0])
	}
	if enabled && p.isValid("website", (&website.Config{Index: want.Index, Error: want.Error}).Check()) &&
		(now == nil || now.Index != want.Index || now.Error != want.Error) {
		addChange(p, admin.SetWebsite, want, "host a website with index %s, error page %s", want.Index,
			cmp.Or(want.Error, "none"))
	}
}

func (p *settingsPlan) planCORS() {
	if p.want.CORS == nil {
		return
	}
	var want bucketapi.CORS
	for _, s := range *p.want.CORS {
		want.Rules = append(want.Rules, s.ToRule())
	}
	isInvalid := len(want.Rules) > 0 && !p.isValid("cors", want.Rules.Check())
	if isInvalid || sameJSON(want, p.now.CORS) {
		return
	}
	format := func(rules cors.Rules) []string { return phrase.FormatEach(rules, bucketcmd.FormatCORSRule) }
	addChange(p, admin.SetCORS, want, "replace the CORS rules %q with %q", format(p.now.Rules), format(want.Rules))
}

func (p *settingsPlan) planNotifications() {
	if p.want.Notify == nil {
		return
	}
	var now bucketapi.Notifications // with the URLs, which the bucket omits
	if len(p.now.Notifications) > 0 &&
		!p.isValid("notify", app.Call(p.a, admin.GetNotifications.For(p.now.Name), nil, &now)) {
		return
	}

	want := map[string]webhookSpec{}
	for _, w := range *p.want.Notify {
		name := w.URL + w.Webhook
		if _, twice := want[name]; twice || (w.URL == "") == (w.Webhook == "") {
			p.isValid("notify", errors.New("each entry needs either a url or a webhook, which no other entry has"))
		}
		if len(w.Events) == 0 {
			w.Events = bucket.DefaultEvents()
		}
		for _, event := range w.Events {
			p.isValid("notify", bucket.CheckEventPattern(event))
		}
		want[name] = w
	}

	isKept := map[string]bool{}
	for _, to := range now.Destinations {
		name := to.URL + to.Webhook
		w, declared := want[name]
		if rule := (bucketapi.NotificationRule{
			ID:     w.Webhook,
			Events: w.Events,
			Prefix: w.Prefix,
			Suffix: w.Suffix,
		}); declared && sameJSON(to.Rules, []bucketapi.NotificationRule{rule}) {
			delete(want, name)
		} else if !declared || len(to.Rules) > 1 || to.Rules[0].ID != w.Webhook { // S3 clients set these rules
			addChange(p, admin.RemoveNotification, bucketapi.RemoveNotificationRequest{Destination: name},
				"remove the rules and the backlog of the webhook %s", name)
		} else {
			isKept[name] = true
		}
	}

	for _, name := range slices.Sorted(maps.Keys(want)) {
		const text = "send the events %s of %s*%s to %s"
		if w := want[name]; w.URL != "" {
			p.checkTransport("buckets."+p.now.Name+".notify", w.URL, w.AllowHTTP || isKept[name])
			addChange(p, admin.SetNotification, bucketapi.SetNotificationRequest{
				URL:       w.URL,
				AllowHTTP: w.AllowHTTP,
				Events:    w.Events,
				Prefix:    w.Prefix,
				Suffix:    w.Suffix,
			}, text, display.JoinOrDash(w.Events), w.Prefix, w.Suffix, name)
		} else {
			addChange(p, admin.SubscribeWebhook, bucketapi.SubscribeWebhookRequest{
				Webhook: name,
				Events:  w.Events,
				Prefix:  w.Prefix,
				Suffix:  w.Suffix,
			}, text, display.JoinOrDash(w.Events), w.Prefix, w.Suffix, name)
		}
	}
}

func (p *settingsPlan) planReplication() {
	spec, now := p.want.Replicate, p.now.Replication
	if spec == nil {
		return
	}

	if *spec == (replicationSpec{}) {
		if now != nil {
			addChange(p, admin.DisableReplication, nil, "stop replicating %s", bucketcmd.FormatReplicationTarget(*now))
		}
		return
	}

	want := bucketapi.ReplicationTarget{
		Endpoint:         spec.URL,
		Bucket:           cmp.Or(spec.Bucket, p.now.Name),
		Region:           spec.Region,
		Key:              spec.Key,
		Prefix:           spec.Prefix,
		Deletions:        spec.Deletions,
		AllowDotSegments: spec.AllowDotSegments,
		K2VEndpoint:      spec.K2VEndpoint,
	}
	if now != nil && *now == want {
		return
	}
	want.Secret, want.AllowHTTP = p.a.Getenv(spec.SecretEnv), spec.AllowHTTP
	if spec.URL == "" || spec.Key == "" || want.Secret == "" {
		p.isValid("replicate", fmt.Errorf("it needs a url, a key, and a secret in the environment variable that "+
			"secret_env names (%q)", spec.SecretEnv))
	}
	for _, url := range []string{spec.URL, spec.K2VEndpoint} {
		if now == nil || (url != now.Endpoint && url != now.K2VEndpoint) {
			p.checkTransport("buckets."+p.now.Name+".replicate", url, spec.AllowHTTP)
		}
	}
	addChange(p, admin.SetReplication, want, "replicate %s", bucketcmd.FormatReplicationTarget(want))
}

// planLimits plans the quota, the consistency level, the storage class and offline reads.
func (p *settingsPlan) planLimits() {
	if spec := p.want.Quota; spec != nil {
		size, err := config.ParseSize(cmp.Or(spec.Size, "0"))
		want := bucketapi.Quota{Bytes: int64(size), Objects: spec.Objects}
		if p.isValid("quota", err) && want != p.now.Quota {
			addChange(p, admin.SetQuota, bucketapi.SetQuotaRequest{Bytes: &want.Bytes, Objects: &want.Objects},
				"set the quota to %s", cmp.Or(display.Quota(want), "none"))
		}
	}

	if want := p.want.Consistency; want != nil {
		level, err := table.ParseConsistency(*want)
		if p.isValid("consistency", err) && level.String() != p.now.Consistency {
			addChange(p, admin.SetConsistency, bucketapi.SetConsistencyRequest{Level: *want},
				"set the consistency to %s", *want)
		}
	}

	if want := p.want.StorageClass; want != nil {
		class := cmp.Or(strings.ToUpper(*want), lifecycle.ClassStandard)
		if p.isValid("storage_class", bucket.CheckStorageClass(class)) && class != p.now.StorageClass {
			addChange(p, admin.SetStorageClass, bucketapi.SetStorageClassRequest{Class: class},
				"set the storage class of new objects to %s", class)
		}
	}

	if spec := p.want.OfflineReads; spec != nil {
		want := bucketapi.OfflineReads{MaxAgeSeconds: spec.MaxAge.Seconds(), Listings: spec.Listings}
		if want.Listings && want.MaxAgeSeconds == 0 {
			p.isValid("offline_reads", errors.New("listings requires max_age"))
		} else if want != p.now.OfflineReads {
			addChange(p, admin.SetOfflineReads, want, "%s", display.Choose(want.MaxAgeSeconds == 0,
				"disable offline reads", "let a cut-off node serve "+bucketcmd.FormatOfflineReads(want)))
		}
	}
}

func (p *settingsPlan) planTags() {
	if p.want.Tags == nil {
		return
	}
	want := *p.want.Tags
	for _, key := range slices.Sorted(maps.Keys(p.now.Tags)) {
		if _, ok := want[key]; !ok && !strings.HasPrefix(key, importstate.TagPrefix) {
			addChange(p, admin.ChangeTags, bucketapi.ChangeTagsRequest{Remove: []string{key}}, "remove the tag %s", key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		now, ok := p.now.Tags[key]
		if p.isValid("tags", tagging.Set{{Key: key, Value: want[key]}}.Check()) && (!ok || now != want[key]) {
			addChange(p, admin.ChangeTags, bucketapi.ChangeTagsRequest{Set: map[string]string{key: want[key]}},
				"set the tag %s=%s", key, want[key])
		}
	}
}
