package sts

import (
	"cmp"
	"encoding/xml"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// The range and the default of DurationSeconds.
const (
	durationMin     = 900
	durationDefault = 3600
	durationMax     = 43200
)

// defaultSessionName appears in the ARN of a session that has no name.
const defaultSessionName = "session"

// issuedCredentials holds the elements that the results of all actions which issue credentials have in common.
type issuedCredentials struct {
	AccessKeyID     string `xml:"Credentials>AccessKeyId"`
	SecretAccessKey string `xml:"Credentials>SecretAccessKey"`
	SessionToken    string `xml:"Credentials>SessionToken"`
	Expiration      string `xml:"Credentials>Expiration"`
	ARN             string `xml:"AssumedRoleUser>Arn"`
	AssumedRoleID   string `xml:"AssumedRoleUser>AssumedRoleId"`
}

// formatARN returns the ARN of a principal. That of a role includes the name of the session.
func formatARN(principal identity.KeyID, sessionName string) string {
	if principal.Kind() == identity.KindRole {
		return "arn:aws:sts::" + AccountID + ":assumed-role/" + principal.Name() + "/" +
			cmp.Or(sessionName, defaultSessionName)
	}
	return "arn:aws:iam::" + AccountID + ":user/" + principal.Name()
}

// assumeRole handles AssumeRole, which gives an access key temporary credentials with its own rights. No key can
// assume the rights of another. ExternalId, Tags, TransitiveTagKeys and SourceIdentity are ignored, because no
// condition can read them.
func (c *call) assumeRole() (any, error) {
	who, err := c.authenticate()
	if err != nil {
		return nil, err
	}
	if who.Session != nil || who.Key.Kind() != identity.KindAccessKey {
		return nil, newError("AccessDenied", "AssumeRole must be signed with a permanent access key.")
	}
	if arn := c.params.Get("RoleArn"); arn != "" && !strings.HasSuffix(arn, ":role/"+identity.SelfRole) {
		return nil, newError("AccessDenied", "An access key can only assume its own rights: set RoleArn to "+
			"arn:aws:iam::%s:role/%s, or omit it. Roles are assumed with AssumeRoleWithWebIdentity.", AccountID,
			identity.SelfRole)
	}
	if err := who.CheckIssuing(c.request.Describe(), identity.RoleID(identity.SelfRole),
		c.assumeActions()...); err != nil {
		return nil, err
	}
	issued, err := c.issueCredentials(who.SigningKey(), "")
	return struct {
		XMLName xml.Name `xml:"AssumeRoleResult"`
		issuedCredentials
	}{issuedCredentials: issued}, err
}

// assumeActions returns the actions that AWS requires for the parameters of an AssumeRole request.
func (c *call) assumeActions() []policy.Action {
	actions := []policy.Action{policy.AssumeRole}
	if c.params.Has("Tags.member.1.Key") {
		actions = append(actions, policy.TagSession)
	}
	if c.params.Has("SourceIdentity") {
		actions = append(actions, policy.SetSourceIdentity)
	}
	return actions
}

// issueCredentials issues a session of an access key or a role, according to the request's parameters.
func (c *call) issueCredentials(k identity.Key, rule identity.RuleID) (issuedCredentials, error) {
	session, err := c.parseSession()
	if err != nil {
		return issuedCredentials{}, err
	}
	session.Rule = rule
	creds, err := c.Store.IssueSession(k, session)
	if err != nil {
		return issuedCredentials{}, err
	}
	c.response.Issued, c.response.Key, c.response.SessionName = creds.ID, k.ID, session.Name
	principal := cmp.Or(k.Parent, k.ID)
	return issuedCredentials{AccessKeyID: string(creds.ID), SecretAccessKey: creds.Secret, SessionToken: creds.Token,
		Expiration: creds.Expires.Format(time.RFC3339), ARN: formatARN(principal, session.Name),
		AssumedRoleID: string(principal) + ":" + cmp.Or(session.Name, defaultSessionName)}, nil
}

// parseSession reads the parameters that describe the session. It refuses those that would restrict the session at
// AWS, and that this service cannot enforce.
func (c *call) parseSession() (s identity.Session, err error) {
	for _, name := range slices.Sorted(maps.Keys(c.params)) {
		if c.params.Get(name) != "" && (strings.HasPrefix(name, "PolicyArns") || name == "SerialNumber") {
			return s, newError("ValidationError", "%.40s is not supported: there are no managed policies and no MFA "+
				"devices.", name)
		}
	}
	seconds := durationDefault
	if c.params.Has("DurationSeconds") {
		seconds, err = strconv.Atoi(c.params.Get("DurationSeconds"))
	}
	s = identity.Session{Use: identity.UseS3, Name: c.params.Get("RoleSessionName"), Policy: c.params.Get("Policy"),
		Expires: c.Env.Wall().Add(time.Duration(seconds) * time.Second)}
	switch {
	case err != nil || seconds < durationMin || seconds > durationMax:
		return s, newError("ValidationError", "DurationSeconds must be between %d and %d.", durationMin, durationMax)
	case !identity.IsSessionName(s.Name):
		return s, newError("ValidationError", "RoleSessionName must have at most 64 letters, digits and characters "+
			"of _+=,.@-.")
	case s.Policy == "" && c.params.Has("Policy"):
		return s, newError("ValidationError", "Policy must not be empty: omit it to get all rights of the principal.")
	}
	return s, nil
}
