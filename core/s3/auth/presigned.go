package auth

import (
	"slices"
	"strconv"
	"time"
)

// The query parameters of a presigned URL, as indexes into presignedNames.
const (
	paramAlgorithm = iota
	paramCredential
	paramDate
	paramExpires
	paramSignature
	paramSignedHeaders
	paramsRequired // the parameters above are required
	paramContentSHA256
	paramsKnown
)

// presignedNames holds the names of the query parameters of a presigned URL.
var presignedNames = [paramsKnown]string{
	paramAlgorithm:     "X-Amz-Algorithm",
	paramCredential:    "X-Amz-Credential",
	paramDate:          "X-Amz-Date",
	paramExpires:       "X-Amz-Expires",
	paramSignature:     "X-Amz-Signature",
	paramSignedHeaders: "X-Amz-SignedHeaders",
	paramContentSHA256: "X-Amz-Content-Sha256",
}

// hasParam reports whether the query has a parameter with one of the names.
func hasParam(params []queryParam, names ...string) bool {
	return slices.ContainsFunc(params, func(p queryParam) bool { return slices.Contains(names, p.name) })
}

// parsePresigned parses the credentials of a presigned URL from its complete query.
func parsePresigned(params []queryParam) (authClaim, error) {
	c := authClaim{mechanism: ByQuery}
	values, err := c.presignedValues(params)
	if err != nil {
		return c, err
	}
	if values[paramAlgorithm] != algorithmV4 {
		return c, checkScheme(values[paramAlgorithm])
	}
	if err := c.setCredential(values[paramCredential]); err != nil {
		return c, err
	}
	if err := c.setAmzDate(values[paramDate]); err != nil {
		return c, err
	}

	if err := c.setSignedHeaders(values[paramSignedHeaders]); err != nil {
		return c, err
	}
	if err := c.setSignature(values[paramSignature]); err != nil {
		return c, err
	}

	seconds, err := strconv.ParseUint(values[paramExpires], 10, 32)
	if err != nil || seconds < 1 || seconds > uint64(ExpiresMax/time.Second) {
		return c, c.malformedError("X-Amz-Expires", "must be between 1 and 604800 seconds")
	}

	c.expires = time.Duration(seconds) * time.Second
	c.payloadHash = values[paramContentSHA256]
	return c, nil
}

// presignedValues returns the decoded signature parameters, rejecting missing and repeated parameters.
func (c *authClaim) presignedValues(params []queryParam) (values [paramsKnown]string, err error) {
	var seen [paramsKnown]bool
	for _, p := range params {
		if p.name == "X-Amz-S3session-Token" {
			return values, verifyError(ErrSessionToken, p.name, "directory buckets are not supported")
		}
		i := slices.Index(presignedNames[:], p.name)
		if i < 0 {
			continue
		}
		if seen[i] {
			return values, c.malformedError(p.name, "the parameter must not be repeated")
		}
		seen[i] = true
		values[i] = unescapeComponent(p.value)
	}

	for i := range paramsRequired {
		if !seen[i] {
			return values, c.malformedError(presignedNames[i], "the parameter is missing")
		}
	}
	return values, nil
}

// IsPresignParam reports whether a query parameter is part of the SigV4 signature of a presigned URL.
func IsPresignParam(name string) bool { return name != "" && slices.Contains(presignedNames[:], name) }
