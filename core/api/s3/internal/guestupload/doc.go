// Package guestupload stores the files that guests upload through share links.
//
// A guest sends a PostObject form that package share has signed. The file keeps its name if that is free, and otherwise
// gets a suffix. The guest may not list the folder, so the response is the same either way.
//
// The form's key has a random folder between the link's folder and the name, which is dropped here. Its only
// remaining purpose is that the nodes of different releases accept each other's forms.
package guestupload
