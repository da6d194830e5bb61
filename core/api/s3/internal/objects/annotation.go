package objects

import (
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3xml"
)

// listAnnotations handles the S3 ListObjectAnnotations operation. Annotations cannot be written, so the list of
// every object is empty. The AWS CLI requests it before a multipart copy with --copy-props all.
func listAnnotations(w *response.Writer, r *request.Request, a *access.Authorization) error {
	pageLimit, err := r.ParsePageLimit("max-annotation-results")
	if err != nil {
		return err
	}
	info, err := a.Objects.Head(r.Context, a.Bucket.ID, r.Key, r.Version)
	if err != nil {
		return err
	}

	if id := response.VersionIDOf(&a.Bucket, info.VersionName); id != "" {
		w.SetHeader("X-Amz-Object-Version-Id", id)
	}
	return w.SendXMLResult("ListObjectAnnotationsOutput", func(d *s3xml.Writer) {
		d.Open("Annotations")
		d.Close("Annotations")
		d.WriteText("Bucket", r.BucketName)
		d.WriteText("Key", string(r.Key))
		d.WriteTextIfNotEmpty("AnnotationPrefix", r.Params.Get("annotation-prefix"))
		d.WriteInt("MaxAnnotationResults", int64(pageLimit))
		d.WriteInt("AnnotationCount", 0)
	})
}
