package console

import _ "embed" // for go:embed

var (
	//go:embed static/viewer.js
	viewerScript string
	//go:embed static/viewer.css
	viewerStyle string
)

// Viewer returns the viewer for images, video and audio, for use in other pages. The script is an ES module
// without imports.
func Viewer() (script, style string) { return viewerScript, viewerStyle }
