// Package layoutcmd implements the commands that plan and change the layout.
package layoutcmd
