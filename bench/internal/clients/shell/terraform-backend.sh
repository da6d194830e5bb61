# Terraform with the S3 backend of the OpenTofu test, which has no option that skips a check of the credentials.
source "$SOURCE/shell/opentofu.sh"
tofu() { "$CACHE/terraform/bin/terraform" "$@"; }

version() { cut -d= -f2 "$CACHE/terraform/installed"; }
