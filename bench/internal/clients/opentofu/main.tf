# Each writer adds one resource to a shared state. If two held the lock at once, one would fail to create the
# directory, or overwrite the other's resource in the state.
terraform {
  backend "s3" {
    bucket         = "files"
    key            = "shared.tfstate"
    use_path_style = true
    use_lockfile   = true
  }
}

variable "writers" { type = number }

resource "terraform_data" "writer" {
  count = var.writers
  provisioner "local-exec" {
    command = "mkdir lock-holder && sleep 1 && rmdir lock-holder"
  }
}
