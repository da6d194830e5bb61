package repository

import (
	"net/url"
	"regexp"
	"strings"
)

// keyAsHost matches the start of a URL whose apparent host is an access key: it has capitals and no dot, or no port
// follows its colon.
var keyAsHost = regexp.MustCompile(`^\w+://([^/.:\[]*[A-Z][^/.:]*:|[^/]*:/)`)

// hasCredentials reports whether a URL has the form SCHEME://KEY:SECRET@HOST. A slash in the secret makes the URL
// invalid, or turns the key into its host.
func hasCredentials(location string) bool {
	if !strings.Contains(location, "@") {
		return false
	}
	u, err := url.Parse(location)
	return err != nil || u.User != nil || keyAsHost.MatchString(location)
}

// RedactURL masks the credentials and the query of a URL. It does not change the location of a valid Destination.
func RedactURL(location string) string {
	const mask = "xxxxx"
	scheme, rest, _ := strings.Cut(location, "://")
	if hasCredentials(location) {
		rest = mask + "@" + rest[strings.LastIndex(rest, "@")+1:]
	}
	if i := strings.IndexAny(rest, "?#"); i >= 0 && i+1 < len(rest) {
		rest = rest[:i+1] + mask
	}
	return scheme + "://" + rest
}
