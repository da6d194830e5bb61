package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	s3client "granary/core/s3/client"
)

// readSetting reads a setting of the source. In Garage, CORS rules and the website need the owner permission, and
// everything else needs the read permission, which an owner may lack.
func (t *garageTask) readSetting(ctx context.Context, reader *Bucket, s *bucketSetting) (settingDocument, error) {
	switch {
	case s.name != settingCORS && s.name != settingWebsite:
		return readSetting(ctx, reader, s)
	case t.asOwner != nil:
		return readSetting(ctx, t.asOwner, s)
	case s.name == settingCORS:
		return settingDocument{}, permanentError{fmt.Errorf("only an owner may ask Garage whether there are rules: "+
			"run garage bucket allow %s --owner --key KEY", t.shortID())}
	case t.WebsiteConfig == nil:
		return settingDocument{}, nil
	}

	// The admin API has all of a website's configuration except for its redirects.
	return parseSetting(s, s3client.WebsiteDocument(t.WebsiteConfig.IndexDocument, t.WebsiteConfig.ErrorDocument))
}

// finishGarageBucket imports the aliases, the quota and the public access of a bucket whose other settings have been
// imported, and names what granary cannot represent.
func (i *Importer) finishGarageBucket(ctx context.Context, m *BucketTask) error {
	t, r := m.garage, &m.report
	if t.UnfinishedMultipartUploads > 0 {
		r.addNote("incomplete uploads that stay in Garage: %d", t.UnfinishedMultipartUploads)
	}
	if t.Objects > r.Objects {
		r.addUnverified("whether Garage has objects that it does not list: it counted %d when the import started, "+
			"and %d were found", t.Objects, r.Objects)
	}

	var here bucketapi.Bucket
	if err := admin.GetBucket.For(t.name).Call(ctx, t.move.Cluster, nil, &here); err != nil {
		return err
	}
	if (t.Quotas.MaxSize != nil || t.Quotas.MaxObjects != nil) && !i.skipsSetting(propertyQuota) {
		if err := r.recordSetting(propertyQuota, i.importQuota(ctx, m, here)); err != nil {
			return err
		}
	}
	if t.WebsiteConfig != nil && !i.skipsSetting(settingWebsite) {
		if err := i.publishWebsite(ctx, m, here); err != nil {
			return err
		}
	}
	names := t.selectAliases(here, r)
	if len(names) == 0 || i.skipsSetting(propertyAliases) {
		return nil
	}
	return r.recordSetting(propertyAliases, i.importAliases(ctx, m, here, names))
}

// importQuota gives the bucket its quota, or returns a permanent error with the reason why it must not. The quota waits
// for the objects because granary also charges for metadata and items, so a full bucket would not fit.
func (i *Importer) importQuota(ctx context.Context, m *BucketTask, here bucketapi.Bucket) error {
	t := m.garage
	size, objects := t.Quotas.MaxSize, t.Quotas.MaxObjects
	want := bucketapi.Quota{Bytes: *cmp.Or(size, new(int64)), Objects: *cmp.Or(objects, new(int64))}
	if (size != nil && want.Bytes == 0) || (objects != nil && want.Objects == 0) {
		return permanentError{errors.New("a limit of 0 forbids writes in Garage, but means no limit here: revoke the " +
			"write permissions instead")}
	}

	if here.Quota != want {
		hasQuota := here.Quota != bucketapi.Quota{}
		if err := i.checkSettingMayChange(m, propertyQuota, afterComparison, hasQuota); err != nil {
			return err
		}
		in := bucketapi.SetQuotaRequest{Bytes: &want.Bytes, Objects: &want.Objects}
		if err := admin.SetQuota.For(t.name).Call(ctx, t.move.Cluster, in, nil); err != nil {
			return err
		}
	}
	if usage := cmp.Or(here.Usage, &bucketapi.Usage{}); want.Bytes > 0 && usage.ChargedBytes >= want.Bytes {
		m.report.addNote("the bucket is at its quota, for which metadata and K2V items count too: raise it with "+
			"granary bucket quota %s", t.name)
	}
	return nil
}

// publishWebsite lets everybody read the objects once the bucket has its website configuration, which in Garage
// is sufficient by itself.
func (i *Importer) publishWebsite(ctx context.Context, m *BucketTask, here bucketapi.Bucket) error {
	t, r := m.garage, &m.report
	r.addNote("a website needs public objects here, so --apply-rules also allows anonymous S3 reads, which Garage " +
		"does not")
	if t.move.status.Web == "" {
		r.addNote("this node serves no websites until you set web.listen")
	}
	if t.asOwner == nil {
		r.addUnverified("whether the website has redirects, which Garage reveals only to an owner")
	}
	if !slices.Contains(r.Settings, settingWebsite) || i.skipsSetting(settingPolicy) {
		return nil
	}

	var err error
	if !slices.ContainsFunc(here.PublicPrefixes, func(p bucketapi.PublicPrefix) bool { return p.Prefix == "" }) {
		err = i.checkSettingMayChange(m, settingPolicy, afterConfirmation, false)
		if err == nil {
			err = admin.MakePublic.For(t.name).Call(ctx, t.move.Cluster, bucketapi.PublicPrefix{}, nil)
		}
	}
	return r.recordSetting(settingPolicy, err)
}
