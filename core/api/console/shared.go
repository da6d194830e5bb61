package console

import (
	"regexp"

	"granary/core/rt"
)

// SharedFiles returns the viewer, the thumbnails, the icons, the long lists, the format of times and the upload queue,
// for use in a page that must be a single document. The script is one ES module without imports, so its parts share
// their top-level names.
func SharedFiles() (script, style string) {
	script = concatenate("viewer.js", "icons.js", "exif.js", "thumbnails.js", "listing.js", "time.js",
		"upload-queue.js")
	style = concatenate("viewer.css", "tiles.css", "upload-queue.css")
	return regexp.MustCompile(`(?m)^import .*;\n`).ReplaceAllString(script, ""), style
}

func concatenate(names ...string) (text string) {
	for _, name := range names {
		content, err := static.ReadFile("static/" + name)
		if err != nil {
			rt.Break("console: %v", err)
		}
		text += string(content)
	}
	return text
}
