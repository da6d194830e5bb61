package share

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"strings"

	"granary/core/api/console"
)

var (
	//go:embed page.html
	pageMarkup string
	//go:embed page.css
	pageStyle string
	//go:embed page.js
	pageScript string
)

var page, contentPolicy = buildPage()

// buildPage returns the guest's page as one document, and its content security policy. The origin also serves
// objects, so the policy names the script and the style by hash, and not by 'self'.
func buildPage() (document, policy string) {
	sharedScript, sharedStyle := console.SharedFiles()
	script, style := sharedScript+pageScript, pageStyle+sharedStyle
	document = strings.NewReplacer("</script>", script+"</script>", "</style>", style+"</style>").Replace(pageMarkup)
	return document, "default-src 'none'; script-src " + hashSource(script) + "; style-src " + hashSource(style) +
		"; connect-src 'self'; img-src 'self' blob:; media-src 'self'; base-uri 'none'; form-action 'none'; " +
		"frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
}

// hashSource returns the expression by which a content security policy allows an inline script or style.
func hashSource(content string) string {
	sum := sha256.Sum256([]byte(content))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}
