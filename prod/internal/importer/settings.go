package importer

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/s3/policy"
	"granary/prod/internal/importer/minioiam"
)

// settingStage is the point of an import at which a bucket setting is applied.
type settingStage int

const (
	beforeCopy        settingStage = iota
	afterComparison                // once all objects match, because the setting would affect the copies
	afterConfirmation              // also needs Importer.ApplyRules, because the setting deletes or publishes objects
	never                          // only reported, because it needs resources or features of the source
)

// bucketSetting is a sub-resource of a bucket.
type bucketSetting struct {
	name        string // in reports and in Importer.Skip
	subresource string
	stage       settingStage
}

var lifecycleSetting = bucketSetting{"lifecycle", "lifecycle", afterConfirmation}

const (
	settingRetention = "default-retention"
	settingPolicy    = "policy"
	settingTags      = "bucket-tags"
	settingCORS      = "cors"
	settingWebsite   = "website"
	// settingVersioningOptions stands for everything but the status in the versioning configuration.
	settingVersioningOptions = "versioning-options"
)

// settings lists the bucket settings that an import looks for, in the order of application.
var settings = []bucketSetting{
	{settingCORS, "cors", beforeCopy},
	{settingTags, "tagging", beforeCopy},
	{"public-access-block", "publicAccessBlock", beforeCopy},
	{"ownership", "ownershipControls", beforeCopy},
	{"encryption", "encryption", beforeCopy},
	{settingRetention, "object-lock", afterComparison},
	{settingWebsite, "website", afterConfirmation},
	lifecycleSetting,
	{"acl", "acl", never},
	{"notification", "notification", never},
	{"replication", "replication", never},
	{"logging", "logging", never},
	{settingVersioningOptions, "versioning", never},
	// The policy is last, because it may deny the other changes. A public one also needs confirmation.
	{settingPolicy, "policy", afterComparison},
}

// importSettings applies the source's settings of the given stages, and records the results in the report. It
// returns only transient errors.
func (i *Importer) importSettings(ctx context.Context, m *BucketTask, stages ...settingStage) error {
	for _, s := range settings {
		isSkippedRetention := s.name == settingRetention && !m.locks
		isSkippedOption := s.name == settingVersioningOptions && (m.versioning == "" || i.skips(propertyVersioning))
		isSkipped := i.skipsSetting(s.name) || isSkippedRetention || isSkippedOption
		if m.remote == nil || !slices.Contains(stages, s.stage) || isSkipped {
			continue
		}

		var want settingDocument
		var notes []string
		err := retry(ctx, i.env, func() (err error) {
			if want, err = m.readSourceSetting(ctx, &s); err != nil {
				return fmt.Errorf("could not be read: %w", err)
			}
			isInSource := want.canonical != ""
			if m.isMinIO() {
				if want, notes, err = convertMinIOSetting(m.remote.Name, &s, want); err != nil {
					return err
				}
			}
			if want.canonical == "" && s.name == settingPolicy && m.isMinIO() {
				return m.reportRemainingPolicy(ctx, &s, isInSource)
			}
			if want.canonical == "" {
				return nil
			}
			return i.applySetting(ctx, m, s, want)
		})
		m.report.Notes = append(m.report.Notes, notes...)
		if err == nil && want.canonical == "" {
			continue
		}

		if err := m.report.recordSetting(s.name, err); err != nil {
			return err
		}
	}
	return nil
}

func (t *BucketTask) readSourceSetting(ctx context.Context, s *bucketSetting) (settingDocument, error) {
	if t.garage != nil {
		return t.garage.readSetting(ctx, t.remote, s)
	}
	return readSetting(ctx, t.remote, s)
}

// convertMinIOSetting returns the document that has the effect here that a setting has in MinIO, and notes for the
// receipt about the remaining differences. Either document may be absent. Its errors are permanent.
func convertMinIOSetting(bucket string, s *bucketSetting, source settingDocument) (settingDocument, []string, error) {
	isAbsent := source.canonical == ""
	if s.name == settingCORS && isAbsent {
		return source, []string{"MinIO allows browsers of every origin by default: if web pages use this bucket, " +
			"it needs CORS rules here, or the setting s3.cors_origins"}, nil
	}
	if s.name != settingPolicy || isAbsent {
		return source, nil, nil
	}

	converted, err := minioiam.ConvertBucketPolicy(bucket, source.raw)
	if err != nil {
		return source, nil, permanentError{err}
	}
	var notes []string
	if converted.Ignored > 0 {
		notes = append(notes, "the policy's statements for named users are left out, because MinIO ignores them")
	}
	for _, loss := range converted.Losses {
		notes = append(notes, fmt.Sprintf("access may differ (%s): %s", loss.Kind, loss.Description))
	}
	if converted.Document == "" {
		return settingDocument{}, notes, nil
	}
	document, err := parseSetting(s, []byte(converted.Document))
	return document, notes, err
}

// reportRemainingPolicy reports a policy of the destination, given that the source has none that takes effect. If
// the source has an ineffective one, an earlier version may have copied it, so the result is then a permanent error.
func (t *BucketTask) reportRemainingPolicy(ctx context.Context, s *bucketSetting, isInSource bool) error {
	have, err := readSetting(ctx, t.To, s)
	const text = "the bucket has a policy here, but none that takes effect in MinIO: review or delete it with " +
		"granary bucket policy"
	switch {
	case err != nil:
		return err
	case have.canonical != "" && isInSource:
		return refuse(text)
	case have.canonical != "":
		t.report.addNote(text)
	}
	return nil
}

// describePolicyRisk returns the reason why a policy may allow more here than in the source or than the owner
// intends, or "".
func (t *BucketTask) describePolicyRisk(p *policy.Policy) string {
	isKnownServer := slices.ContainsFunc([]string{"AmazonS3", "MinIO", "SeaweedFS", "granary"},
		func(name string) bool { return strings.HasPrefix(t.server, name) })
	// A principal is only a name here, without the account that qualifies it at Amazon.
	named := slices.DeleteFunc(p.AccessKeys(), func(key string) bool { return !p.NamesAccessKey(key) })
	switch {
	case len(named) > 0:
		return fmt.Sprintf("it grants access to %q, who here may be others than in the source, and have had none if "+
			"that is a MinIO behind a proxy", named)
	case (t.isMinIO() || !isKnownServer) && strings.Contains(p.Document(), `"aws:SourceIp"`):
		return "it tests aws:SourceIp, which behind a proxy is the proxy's address unless that is in trusted_proxies"
	case t.objectWatermark.isTagged:
		return "this import is a repetition, so the access that it grants may have been revoked here"
	}
	return ""
}

// recordSetting records the result of importing a setting, or returns the error if it is transient.
func (r *Report) recordSetting(name string, err error) error {
	switch {
	case err == nil:
		r.Settings = append(r.Settings, name)
	case IsPermanentError(err):
		r.NotImported = append(r.NotImported, Omission{
			Property: name,
			Reason:   err.Error(),
			Pending:  errors.As(err, new(pendingError)),
		})
	default:
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// applySetting gives the destination a setting of the source, or returns a permanent error with the reason
// why it must not.
func (i *Importer) applySetting(ctx context.Context, m *BucketTask, s bucketSetting, want settingDocument) error {
	if s.name == settingVersioningOptions {
		return refuse("granary lacks " + want.canonical + ": it applies the versioning state to all keys alike, and " +
			"never asks for an MFA code")
	}
	if s.stage == never {
		return refuse("it refers to accounts or services of the source: configure it here by hand")
	}

	var risk string
	if s.name == settingPolicy {
		raw := renamePolicyBucket(want.raw, m.remote.Name, m.To.Name)
		p, err := policy.Parse(m.To.Name, string(raw))
		if err != nil {
			return permanentError{err}
		}
		risk = m.describePolicyRisk(p)
		if p.IsPublic() {
			s.stage = afterConfirmation
		}
		if want, err = parseSetting(&s, raw); err != nil {
			return err
		}
	}

	have, err := readSetting(ctx, m.To, &s)
	if err != nil {
		return err
	}
	if have.canonical == want.canonical {
		return nil
	}
	if err := i.checkSettingMayChange(m, s.name, s.stage, have.canonical != ""); err != nil {
		return err
	}
	if risk != "" && !i.ApplyRules {
		return postpone(risk + ": review it, and confirm with --apply-rules")
	}
	if s.name == settingTags {
		return replaceBucketTags(ctx, m.To, want.raw)
	}
	_, err = m.To.PutSubresource(ctx, s.subresource, want.raw)
	return err
}

func refuse(reason string) error { return permanentError{errors.New(reason)} }

// pendingError is the reason why a setting has to wait for a later import.
type pendingError struct{ error }

func postpone(reason string) error { return permanentError{pendingError{errors.New(reason)}} }

// checkSettingMayChange returns a permanent error with the reason why a setting of the given stage must not be
// applied now. exists is set if the destination has another value for it.
func (i *Importer) checkSettingMayChange(m *BucketTask, name string, stage settingStage, exists bool) error {
	switch {
	case m.isFinished:
		return refuse(reasonFinished)
	case exists && !i.Replace:
		return refuse("the destination has a different one, which --replace overwrites")
	case slices.Contains(m.appliedSettings, name) && !i.Replace:
		return refuse("it has been removed here since an earlier run: set it again, or add --skip " + name)
	case stage != beforeCopy && !i.objectsMatch(&m.report):
		return postpone("it is applied only when all objects match")
	case stage == afterConfirmation && !i.ApplyRules:
		return postpone("it deletes or publishes objects: review it in the source, and confirm with --apply-rules")
	}
	return nil
}

// renamePolicyBucket replaces a bucket's name in the resources of a policy.
func renamePolicyBucket(document []byte, from, to string) []byte {
	const arn = `"arn:aws:s3:::`
	return []byte(strings.NewReplacer(arn+from+`"`, arn+to+`"`, arn+from+"/", arn+to+"/").Replace(string(document)))
}

// settingDocument is the value of a bucket setting.
type settingDocument struct {
	raw []byte
	// canonical is equal for documents that differ only in formatting, order and defaults. It is empty if the
	// bucket does not have the setting.
	canonical string
}

func readSetting(ctx context.Context, b *Bucket, s *bucketSetting) (settingDocument, error) {
	raw, _, err := b.GetSubresource(ctx, s.subresource)
	switch {
	case s3client.IsAbsent(err) || isAbsentInGarage(s, err) || s3client.IsUnsupported(err):
		return settingDocument{}, nil
	case err == nil && raw == nil:
		return settingDocument{}, nil
	case err != nil:
		return settingDocument{}, err
	}
	if s.name == settingTags {
		if raw, err = removeWatermarkTags(raw); err != nil {
			return settingDocument{}, err
		}
	}
	return parseSetting(s, raw)
}

// isAbsentInGarage reports whether err is how Garage reports a bucket without CORS or lifecycle rules: status 404
// with no content, and thus no error code. Most proxies send an error page instead. The outage of one that does not is
// still reported if it affects the request for any other setting.
func isAbsentInGarage(s *bucketSetting, err error) bool {
	if s.name != settingCORS && s.name != lifecycleSetting.name {
		return false
	}
	e, ok := errors.AsType[*s3client.Error](err)
	return ok && e.Status == http.StatusNotFound && e.Code == "" && e.Header.Get("Content-Type") == ""
}

// xmlElement is an element of any XML document.
type xmlElement struct {
	XMLName  xml.Name
	Text     string       `xml:",chardata"`
	Children []xmlElement `xml:",any"`
}

// parseSetting computes the canonical form of a document. Its errors are permanent.
func parseSetting(s *bucketSetting, raw []byte) (settingDocument, error) {
	var root xmlElement
	err := xml.Unmarshal(raw, &root)
	switch {
	case s.name == settingPolicy:
		var value any
		if err = json.Unmarshal(raw, &value); err == nil {
			canonical, err := json.Marshal(value)
			return settingDocument{raw, string(canonical)}, err
		}
	case err == nil && s.subresource == "acl" && isPrivateACL(raw):
		return settingDocument{}, nil
	case err == nil && s.name == settingVersioningOptions:
		return settingDocument{raw, strings.Join(listVersioningOptions(root), ", ")}, nil
	case err == nil:
		return settingDocument{raw, strings.Join(root.canonicalChildren(), "")}, nil
	}
	return settingDocument{}, permanentError{fmt.Errorf("malformed document: %w", err)}
}

// listVersioningOptions returns the names of the elements of a versioning configuration that are in effect, other than
// its status. Examples are MinIO's ExcludedPrefixes and ExcludeFolders, and Amazon's MfaDelete.
func listVersioningOptions(root xmlElement) (names []string) {
	for _, c := range root.Children {
		isOff := len(c.Children) == 0 && slices.Contains([]string{"", "false", "Disabled"}, strings.TrimSpace(c.Text))
		if name := c.XMLName.Local; name != "Status" && !isOff && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// isPrivateACL reports whether an ACL grants access to at most one account.
func isPrivateACL(raw []byte) bool {
	var acl struct {
		Grantees []struct{ ID, URI string } `xml:"AccessControlList>Grant>Grantee"`
	}
	if xml.Unmarshal(raw, &acl) != nil {
		return false
	}
	for _, g := range acl.Grantees {
		if g.URI != "" || g.ID != acl.Grantees[0].ID {
			return false
		}
	}
	return true
}

// canonicalChildren returns the sorted canonical forms of an element's children, without those that are empty,
// state a default or only name a rule.
func (e *xmlElement) canonicalChildren() (all []string) {
	for _, c := range e.Children {
		name, content := c.XMLName.Local, c.Text
		if len(c.Children) > 0 {
			content = strings.Join(c.canonicalChildren(), "")
		} else if name == "Date" {
			content, _, _ = strings.Cut(content, "T") // lifecycle dates are at midnight
		}
		isDefault := (content == "false" && name != "Key" && name != "Value" && name != "Prefix") ||
			(content == "0" && name == "MaxAgeSeconds") || strings.TrimSpace(content) == ""
		switch {
		case isDefault || name == "ObjectLockEnabled" || (name == "ID" && strings.HasSuffix(e.XMLName.Local, "Rule")):
		case name == "And":
			all = append(all, c.canonicalChildren()...)
		default:
			all = append(all, fmt.Sprintf("%s %d(%s)", name, len(content), content))
		}
	}
	slices.Sort(all)
	return all
}
