package formatfile

import "testing"

//fuzz:others
func FuzzFormat(f *testing.F) {
	f.Add(Header + "format 11\nkind dev\nlevel 1\n")
	f.Add(Header + "level 1\nshape round\nformat 11\nkind node\n")
	f.Add(Header + "format 3\n")
	f.Fuzz(func(t *testing.T, text string) {
		file, err := parse(text)
		if err != nil {
			return
		}
		if again, err := parse(file.Encode()); again != file || err != nil {
			t.Fatalf("%q was read as %+v, and after rewriting as %+v, %v", text, file, again, err)
		}
	})
}
