apiVersion: v2
name: shop
description: PostgreSQL, and a web server that has a claim of its own and crashes until that database is up.
version: 1.0.0
