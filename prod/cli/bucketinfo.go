package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
)

// settingView shows one setting of a bucket.
type settingView struct {
	label string
	// describe returns one line for each rule of the setting, or none if the setting is off.
	describe func(bucketapi.Bucket) []string
}

// The views of a bucket's settings.
var (
	versioningView   = settingView{"versioning", func(b bucketapi.Bucket) []string { return lineIfSet(b.Versioning) }}
	objectLockView   = settingView{"object lock", describeObjectLock}
	lifecycleView    = settingView{"lifecycle", describeLifecycle}
	publicView       = settingView{"public", describePublicAccess}
	blockPublicView  = settingView{"block public", describePublicAccessBlock}
	aclsView         = settingView{"ACLs", describeACLs}
	websiteView      = settingView{"website", describeWebsite}
	tagsView         = settingView{"tags", describeTags}
	consistencyView  = settingView{"consistency", func(b bucketapi.Bucket) []string { return lineIfSet(b.Consistency) }}
	encryptionView   = settingView{"SSE-C", describeSSEC}
	notificationView = settingView{"notifications", describeNotifications}

	// allSettingViews is in the order of granary bucket info.
	allSettingViews = []settingView{versioningView, objectLockView, {"max retention", describeMaxRetention},
		lifecycleView, {"policy", describePolicy}, publicView, blockPublicView, aclsView, websiteView,
		{"CORS", describeCORS}, notificationView, {"replication", describeReplication},
		{"read-through", describeReadThrough},
		{"quota", func(b bucketapi.Bucket) []string { return lineIfSet(formatQuota(b.Quota)) }},
		consistencyView, {"storage class", describeStorageClass}, {"offline reads", describeOfflineReads},
		encryptionView, tagsView}
)

// printSettings prints the given settings of a bucket.
func (a *app) printSettings(b bucketapi.Bucket, views ...settingView) {
	for _, v := range views {
		label, lines := v.label, v.describe(b)
		if len(lines) == 0 {
			lines = []string{"off"}
		}
		for _, line := range lines {
			a.printf("%-15s%s\n", label, escapeTerminalLine(line))
			label = ""
		}
	}
}

// printBucket prints a bucket's usage, settings and permissions.
func (a *app) printBucket(b bucketapi.Bucket) {
	a.printf("bucket   %s\nid       %s\nowner    %s\ncreated  %s\n", b.Name, b.ID, formatKey(b.OwnerName, b.Owner),
		formatTime(b.Created))
	a.printBucketUsage(b)
	a.printf("\n")
	a.printSettings(b, allSettingViews...)
	a.printf("\n")
	a.printGrants(b)
}

// printGrants prints the permissions of access keys on a bucket and its prefixes.
func (a *app) printGrants(b bucketapi.Bucket) {
	t := a.newTable("KEY", "ID", "PERMISSIONS")
	for _, g := range slices.Concat(b.Grants, b.PrefixGrants) {
		permissions := formatPermissions(g)
		if g.Prefix != "" {
			permissions += " under " + g.Prefix
		}
		t.addRow(g.KeyName, g.Key, permissions)
	}
	t.flush("no key has access; see granary bucket allow")
}

// formatKey returns the name of an access key, or its ID if it has no name.
func formatKey(name, id string) string { return escapeTerminalLine(cmp.Or(name, id)) }

// fetchKeyNames returns the names of the access keys by ID, for display. It returns none if the request fails.
func (a *app) fetchKeyNames() map[string]string {
	var keys []accessapi.Key
	_ = callAdmin(a, admin.ListKeys, nil, &keys)
	names := map[string]string{}
	for _, k := range keys {
		names[k.ID] = k.Name
	}
	return names
}

func lineIfSet(text string) []string { return lineIf(text != "", "%s", text) }

func lineIf(set bool, format string, args ...any) []string {
	if !set {
		return nil
	}
	return []string{fmt.Sprintf(format, args...)}
}

// formatEach formats each element of a list.
func formatEach[E any](list []E, format func(E) string) (lines []string) {
	for _, e := range list {
		lines = append(lines, format(e))
	}
	return lines
}

func describeObjectLock(b bucketapi.Bucket) []string {
	return lineIf(b.ObjectLock, "enabled, %s", formatDefaultRetention(b.DefaultRetention))
}

func formatDefaultRetention(r bucketapi.Retention) string {
	if r.Mode == "" {
		return "without a default retention"
	}
	return "new versions are retained in " + r.String()
}

func describeMaxRetention(b bucketapi.Bucket) []string {
	if b.MaxRetentionDays == 0 {
		return []string{"the cluster's"}
	}
	return []string{formatCount(b.MaxRetentionDays, "day") + ", or the cluster's if lower"}
}

func describeLifecycle(b bucketapi.Bucket) []string {
	return formatEach(b.Lifecycle, formatLifecycleRule)
}

func formatLifecycleRule(r lifecycle.Rule) string {
	return fmt.Sprintf("%q for %s: %s", r.ID, r.Filter.String(), formatLifecycleActions(r))
}

func formatLifecycleActions(r lifecycle.Rule) string {
	if r.Disabled {
		return "disabled: " + r.String()
	}
	return r.String()
}

func describePolicy(b bucketapi.Bucket) []string {
	return lineIf(len(b.Policy) > 0, "set; see granary bucket policy %s", b.Name)
}

func formatPublicPrefix(p bucketapi.PublicPrefix) string {
	access := "anonymous reads"
	if p.List {
		access += " and listings"
	}
	if p.Prefix == "" {
		return access + " of the whole bucket"
	}
	if !strings.HasSuffix(p.Prefix, "/") {
		return fmt.Sprintf("%s of every key that starts with %s, not only of the folder %[2]s/", access, p.Prefix)
	}
	return access + " under " + p.Prefix
}

func describePublicAccess(b bucketapi.Bucket) []string {
	lines := formatEach(b.PublicPrefixes, formatPublicPrefix)
	if hasOtherPublicStatements(b) {
		lines = append(lines, "anonymous access by other statements; see granary bucket policy "+b.Name)
	}
	if len(lines) > 0 && b.PublicAccessBlock != nil && b.PublicAccessBlock.RestrictPublicBuckets {
		lines = append(lines, "but the public access block disables this access")
	}
	return lines
}

// hasOtherPublicStatements reports whether the bucket's policy would be public without its public prefixes.
func hasOtherPublicStatements(b bucketapi.Bucket) bool {
	var sids []string
	for _, p := range b.PublicPrefixes {
		sids = append(sids, policy.FolderSid(p.Prefix, "", policy.AccessRead),
			policy.FolderSid(p.Prefix, "", policy.AccessList))
	}
	rest, err := policy.ParseOrDenyAll(b.Name, string(b.Policy)).WithoutStatements(b.Name, sids...)
	return b.Public && (err != nil || rest.IsPublic())
}

func describePublicAccessBlock(b bucketapi.Bucket) []string {
	block := cmp.Or(b.PublicAccessBlock, &policy.PublicAccessBlock{})
	links := lineIf(block.RestrictPublicBuckets && !b.BlocksShareLinks,
		"share links still work: to block them, set the block again after granary upgrade finish")
	if *block == fullPublicAccessBlock(true) {
		return append([]string{"all public access is blocked"}, links...)
	}
	return append(lineIfSet(strings.Join(slices.Concat(lineIf(block.BlockPublicAcls, "BlockPublicAcls"),
		lineIf(block.IgnorePublicAcls, "IgnorePublicAcls"), lineIf(block.BlockPublicPolicy, "BlockPublicPolicy"),
		lineIf(block.RestrictPublicBuckets, "RestrictPublicBuckets")), ", ")), links...)
}

func describeACLs(b bucketapi.Bucket) []string {
	return slices.Concat(lineIf(b.ACLs, "enabled, so objects can be public; see granary access explain"),
		lineIf(b.PublicList, "the bucket's ACL allows anonymous listings"))
}

func describeWebsite(b bucketapi.Bucket) []string {
	switch w := b.Website; {
	case w == nil:
		return nil
	case w.RedirectAll != "":
		return []string{"redirects all requests to " + w.RedirectAll}
	default:
		return slices.Concat([]string{fmt.Sprintf("index %s, error page %s", w.Index, cmp.Or(w.Error, "none"))},
			lineIf(w.RedirectRules > 0, "%s", formatCount(w.RedirectRules, "redirect rule")),
			lineIf(!b.Public && !b.ACLs, "but no object is public; see granary bucket public"))
	}
}

func describeCORS(b bucketapi.Bucket) []string { return formatEach(b.Rules, formatCORSRule) }

func formatCORSRule(r cors.Rule) string {
	return strings.Join(r.Methods, ", ") + " from " + strings.Join(r.Origins, ", ")
}

func describeNotifications(b bucketapi.Bucket) (lines []string) {
	for _, to := range b.Notifications {
		for _, n := range to.Rules {
			lines = append(lines, fmt.Sprintf("%s for %s*%s: %s", cmp.Or(to.Webhook, "a private webhook"), n.Prefix,
				n.Suffix, strings.Join(n.Events, ", ")))
		}
	}
	return lines
}

func describeReplication(b bucketapi.Bucket) []string {
	if b.Replication == nil {
		return nil
	}
	return []string{formatReplicationTarget(*b.Replication)}
}

func formatReplicationTarget(to bucketapi.ReplicationTarget) string {
	deletions := "without"
	if to.Deletions {
		deletions = "with"
	}
	text := fmt.Sprintf("to %s/%s/%s, %s deletions", strings.TrimSuffix(to.Endpoint, "/"), to.Bucket, to.Prefix,
		deletions)
	if to.K2VEndpoint != "" {
		text += ", and K2V items to " + to.K2VEndpoint
	}
	return text
}

func describeReadThrough(b bucketapi.Bucket) []string {
	if b.ReadThrough == nil {
		return nil
	}
	return []string{"missing objects are read from " + b.ReadThrough.Endpoint + "/" + b.ReadThrough.Bucket}
}

func describeOfflineReads(b bucketapi.Bucket) []string {
	return lineIf(b.OfflineReads.MaxAgeSeconds > 0, "a cut-off node serves %s", formatOfflineReads(b.OfflineReads))
}

func describeSSEC(b bucketapi.Bucket) []string {
	if b.BlockSSEC {
		return []string{"blocked"}
	}
	return []string{"allowed"}
}

func describeTags(b bucketapi.Bucket) []string {
	if len(b.Tags) == 0 {
		return []string{"none"}
	}
	return formatEach(slices.Sorted(maps.Keys(b.Tags)), func(key string) string { return key + "=" + b.Tags[key] })
}
