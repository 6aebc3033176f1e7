apiVersion: v2
name: provisioner
description: local-path-provisioner with the paths and names of k3s, for the stand-in of k3s.
version: 1.0.0
