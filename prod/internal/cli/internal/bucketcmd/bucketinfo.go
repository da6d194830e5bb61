package bucketcmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/core/api/admin/bucketapi"
	"granary/core/lib/phrase"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/prod/internal/cli/internal/accesscmd"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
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
	websiteView      = settingView{"website", DescribeWebsite}
	tagsView         = settingView{"tags", describeTags}
	consistencyView  = settingView{"consistency", func(b bucketapi.Bucket) []string { return lineIfSet(b.Consistency) }}
	encryptionView   = settingView{"SSE-C", describeSSEC}
	notificationView = settingView{"notifications", describeNotifications}

	// allSettingViews is in the order of granary bucket info.
	allSettingViews = []settingView{versioningView, {"trash", display.Trash}, objectLockView,
		{"max retention", DescribeMaxRetention},
		lifecycleView, {"policy", describePolicy}, publicView, blockPublicView, aclsView, websiteView,
		{"CORS", describeCORS}, notificationView, {"replication", describeReplication},
		{"read-through", describeReadThrough},
		{"quota", func(b bucketapi.Bucket) []string { return lineIfSet(display.Quota(b.Quota)) }},
		consistencyView, {"storage class", describeStorageClass}, {"offline reads", describeOfflineReads},
		encryptionView, tagsView}
)

// printSettings prints the given settings of a bucket.
func printSettings(a *app.App, b bucketapi.Bucket, views ...settingView) {
	for _, v := range views {
		label, lines := v.label, v.describe(b)
		if len(lines) == 0 {
			lines = []string{"off"}
		}
		for _, line := range lines {
			a.Printf("%-15s%s\n", label, app.EscapeTerminalLine(line))
			label = ""
		}
	}
}

// printBucket prints a bucket's usage, settings and permissions.
func printBucket(a *app.App, b bucketapi.Bucket) {
	a.Printf("bucket   %s\nid       %s\nowner    %s\ncreated  %s\n", b.Name, b.ID,
		accesscmd.FormatKey(b.OwnerName, b.Owner), display.Time(b.Created))
	if b.OwnerInactiveReason != "" {
		a.Printf("warning  the owner is inactive: %s\n", b.OwnerInactiveReason)
	}
	if len(b.Aliases) > 0 {
		a.Printf("aliases  %s\n", strings.Join(b.Aliases, ", "))
	}
	printBucketUsage(a, b)
	a.Printf("\n")
	printSettings(a, b, allSettingViews...)
	a.Printf("\n")
	printGrants(a, b)
}

// printGrants prints the permissions of access keys on a bucket and its prefixes.
func printGrants(a *app.App, b bucketapi.Bucket) {
	t := a.NewTable("KEY", "ID", "PERMISSIONS")
	for _, g := range slices.Concat(b.Grants, b.PrefixGrants) {
		permissions := g.FormatPermissions()
		if g.Prefix != "" {
			permissions += " under " + g.Prefix
		}
		t.AddRow(g.KeyName, g.Key, permissions)
	}
	t.Flush("no key has access; see granary bucket allow")
}

func lineIfSet(text string) []string { return lineIf(text != "", "%s", text) }

func lineIf(set bool, format string, args ...any) []string {
	if !set {
		return nil
	}
	return []string{fmt.Sprintf(format, args...)}
}

func describeObjectLock(b bucketapi.Bucket) []string {
	return lineIf(b.ObjectLock, "enabled, %s", FormatDefaultRetention(b.DefaultRetention))
}

// FormatDefaultRetention describes a bucket's default retention.
func FormatDefaultRetention(r bucketapi.Retention) string {
	if r.Mode == "" {
		return "without a default retention"
	}
	return "new versions are retained in " + r.String()
}

// DescribeMaxRetention returns the lines of granary bucket info on the maximum retention.
func DescribeMaxRetention(b bucketapi.Bucket) []string {
	if b.MaxRetentionDays == 0 {
		return []string{"the cluster's"}
	}
	return []string{display.Count(b.MaxRetentionDays, "day") + ", or the cluster's if lower"}
}

func describeLifecycle(b bucketapi.Bucket) []string {
	return phrase.FormatEach(b.Lifecycle, FormatLifecycleRule)
}

// FormatLifecycleRule describes a lifecycle rule in one line.
func FormatLifecycleRule(r lifecycle.Rule) string {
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

// FormatPublicPrefix describes the public access to a prefix.
func FormatPublicPrefix(p bucketapi.PublicPrefix) string {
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
	lines := phrase.FormatEach(b.PublicAccess, formatPublicAccess)
	switch {
	case b.Public && b.PublicAccessBlock != nil && b.PublicAccessBlock.RestrictPublicBuckets:
		return append(lines, "the public access block disables the policy's statements for everybody")
	case b.Public && len(lines) == 0: // also the answer of an earlier release
		return []string{"the policy has statements for everybody; see granary access explain"}
	}
	return lines
}

func formatPublicAccess(a bucket.FolderAccess) string {
	place := "under " + a.Prefix
	if a.Prefix == "" {
		place = "in the whole bucket"
	} else if !strings.HasSuffix(a.Prefix, "/") {
		place = "at every key that starts with " + a.Prefix
	}
	if len(a.Rules) == 0 {
		return "but nothing " + place
	}
	abilities := slices.Concat(lineIfSet(phrase.JoinNames(a.Allowed)),
		lineIf(len(a.Conditional) > 0, "in some cases %s", phrase.JoinNames(a.Conditional)))
	return fmt.Sprintf("anybody can %s %s, by %s", strings.Join(abilities, ", and "), place, phrase.JoinNames(a.Rules))
}

func describePublicAccessBlock(b bucketapi.Bucket) []string {
	block := cmp.Or(b.PublicAccessBlock, &policy.PublicAccessBlock{})
	links := lineIf(block.RestrictPublicBuckets && !b.BlocksShareLinks,
		"share links still work: to block them, set the block again")
	if *block == FullPublicAccessBlock(true) {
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

// DescribeWebsite returns the lines of granary bucket info on static website hosting.
func DescribeWebsite(b bucketapi.Bucket) []string {
	switch w := b.Website; {
	case w == nil:
		return nil
	case w.RedirectAll != "":
		return []string{"redirects all requests to " + w.RedirectAll}
	default:
		return slices.Concat([]string{fmt.Sprintf("index %s, error page %s", w.Index, cmp.Or(w.Error, "none"))},
			lineIf(w.RedirectRules > 0, "%s", display.Count(w.RedirectRules, "redirect rule")),
			lineIf(len(b.PublicAccess) == 0, "but no object is public; see granary bucket public"))
	}
}

func describeCORS(b bucketapi.Bucket) []string { return phrase.FormatEach(b.Rules, FormatCORSRule) }

// FormatCORSRule describes a CORS rule in one line.
func FormatCORSRule(r cors.Rule) string {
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
	return []string{FormatReplicationTarget(*b.Replication)}
}

// FormatReplicationTarget describes the destination of bucket replication in one line.
func FormatReplicationTarget(to bucketapi.ReplicationTarget) string {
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
	return lineIf(b.OfflineReads.MaxAgeSeconds > 0, "a cut-off node serves %s", FormatOfflineReads(b.OfflineReads))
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
	formatTag := func(key string) string { return key + "=" + b.Tags[key] }
	return phrase.FormatEach(slices.Sorted(maps.Keys(b.Tags)), formatTag)
}
