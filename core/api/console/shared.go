package console

import (
	"bytes"

	"granary/core/rt"
)

// SharedFiles returns the viewer, the thumbnails, the icons, the long lists, the format of times and the upload queue,
// for use in a page that must be a single document. The script is one ES module without imports, so its parts share
// their top-level names.
func SharedFiles() (script, style string) {
	script = concatenate("viewer.js", "icons.js", "exif.js", "thumbnails.js", "listing.js", "time.js",
		"upload-queue.js")
	style = concatenate("viewer.css", "tiles.css", "upload-queue.css")
	return script, style
}

// concatenate joins files without their imports. It runs at every start of the program.
func concatenate(names ...string) string {
	var text []byte
	for _, name := range names {
		content, err := static.ReadFile("static/" + name)
		if err != nil {
			rt.Break("console: %v", err)
		}
		for line := range bytes.Lines(content) {
			if !bytes.HasPrefix(line, []byte("import ")) || !bytes.HasSuffix(line, []byte(";\n")) {
				text = append(text, line...)
			}
		}
	}
	return string(text)
}
