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

	// GetSessionToken has longer ones.
	tokenDurationDefault = 43200
	tokenDurationMax     = 129600
)

// defaultSessionName appears in the ARN of a session that has no name.
const defaultSessionName = "session"

// credentials is the XML form of identity.Credentials.
type credentials struct {
	AccessKeyID                               string `xml:"AccessKeyId"`
	SecretAccessKey, SessionToken, Expiration string
}

// issuedCredentials holds the elements that the results of all actions which assume a role have in common.
type issuedCredentials struct {
	Credentials   credentials
	ARN           string `xml:"AssumedRoleUser>Arn"`
	AssumedRoleID string `xml:"AssumedRoleUser>AssumedRoleId"`
}

// formatARN returns the ARN of a principal. That of a role includes the name of the session.
func formatARN(principal identity.KeyID, sessionName string) string {
	if principal.Kind() == identity.KindRole {
		return "arn:aws:sts::" + AccountID + ":assumed-role/" + principal.Name() + "/" +
			cmp.Or(sessionName, defaultSessionName)
	}
	return "arn:aws:iam::" + AccountID + ":user/" + principal.Name()
}

// authenticateKey is like authenticate, but refuses sessions and share links, which must not obtain credentials.
func (c *call) authenticateKey() (*identity.Caller, error) {
	who, err := c.authenticate()
	if err == nil && !who.IsPermanentKey() {
		err = newError("AccessDenied", "%s must be signed with a permanent access key.", c.response.Action)
	}
	return who, err
}

// getSessionToken handles GetSessionToken. Its sessions are those of the role self, so a Deny of that role also
// refuses it.
func (c *call) getSessionToken() (any, error) {
	who, err := c.authenticateKey()
	if err != nil {
		return nil, err
	}
	if err := who.CheckIssuing(c.request.Describe(), identity.RoleID(identity.SelfRole), policy.GetSessionToken,
		policy.AssumeRole); err != nil {
		return nil, err
	}
	issued, err := c.issueCredentials(who.SigningKey(), "")
	return struct {
		XMLName     xml.Name `xml:"GetSessionTokenResult"`
		Credentials credentials
	}{Credentials: issued.Credentials}, err
}

// minioPlaceholderARN is the RoleArn that MinIO's documentation gives for the SDKs that require one, and that
// applications have copied from there. It names no role.
const minioPlaceholderARN = "arn:xxx:xxx:xxx:xxxx"

// assumeRole handles AssumeRole, which gives an access key temporary credentials with the rights of a role, or with
// its own. ExternalId, Tags, TransitiveTagKeys and SourceIdentity are ignored, because no condition can read them.
func (c *call) assumeRole() (any, error) {
	who, err := c.authenticateKey()
	if err != nil {
		return nil, err
	}

	name := identity.SelfRole
	if arn := c.params.Get("RoleArn"); arn != "" && arn != minioPlaceholderARN {
		_, name, _ = strings.Cut(arn, ":role/")
	}
	if identity.CheckIdentityName(name) != nil {
		return nil, newError("AccessDenied", "RoleArn must have the form arn:aws:iam::%s:role/NAME. The role %s has "+
			"the key's own rights.", AccountID, identity.SelfRole)
	}
	if err := who.CheckIssuing(c.request.Describe(), identity.RoleID(name), c.assumeActions()...); err != nil {
		return nil, err
	}

	var issued issuedCredentials
	if name == identity.SelfRole {
		issued, err = c.issueCredentials(who.SigningKey(), "")
	} else {
		issued, err = c.issueRoleCredentials(who, identity.RoleID(name))
	}

	return struct {
		XMLName xml.Name `xml:"AssumeRoleResult"`
		issuedCredentials
	}{issuedCredentials: issued}, err
}

// issueRoleCredentials issues a session of a role to an access key.
func (c *call) issueRoleCredentials(who *identity.Caller, role identity.KeyID) (issuedCredentials, error) {
	if c.WebIdentity == nil {
		return issuedCredentials{}, newError("AccessDenied", "This endpoint has no roles.")
	}
	session, err := c.parseSession()
	if err != nil {
		return issuedCredentials{}, err
	}
	creds, err := c.WebIdentity.Roles.AssumeRole(c.ctx, who, role, c.request.Describe(), session)
	if err != nil {
		return issuedCredentials{}, err
	}
	c.response.Subject = string(who.Key.ID)
	return c.reportCredentials(identity.Key{ID: role}, session.Name, creds), nil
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
	return c.reportCredentials(k, session.Name, creds), nil
}

// reportCredentials records a new session of k for the audit log, and returns its description for the client.
func (c *call) reportCredentials(k identity.Key, name string, creds identity.Credentials) issuedCredentials {
	c.response.Issued = creds.ID
	c.response.Key = k.ID
	c.response.SessionName = name
	principal := cmp.Or(k.Parent, k.ID)
	return issuedCredentials{
		Credentials:   credentials{string(creds.ID), creds.Secret, creds.Token, creds.Expires.Format(time.RFC3339)},
		ARN:           formatARN(principal, name),
		AssumedRoleID: string(principal) + ":" + cmp.Or(name, defaultSessionName),
	}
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

	seconds, most := durationDefault, durationMax
	if c.response.Action == "GetSessionToken" {
		seconds, most = tokenDurationDefault, tokenDurationMax
	}
	if c.params.Has("DurationSeconds") {
		seconds, err = strconv.Atoi(c.params.Get("DurationSeconds"))
	}

	s = identity.Session{
		Use:     identity.UseS3,
		Name:    c.params.Get("RoleSessionName"),
		Policy:  c.params.Get("Policy"),
		Expires: c.Env.Wall().Add(time.Duration(seconds) * time.Second),
	}
	switch {
	case err != nil || seconds < durationMin || seconds > most:
		return s, newError("ValidationError", "DurationSeconds must be between %d and %d.", durationMin, most)
	case !identity.IsSessionName(s.Name):
		return s, newError("ValidationError", "RoleSessionName must have at most 64 letters, digits and characters "+
			"of _+=,.@-.")
	case s.Policy == "" && c.params.Has("Policy"):
		return s, newError("ValidationError", "Policy must not be empty: omit it to get all rights of the principal.")
	}
	return s, nil
}
