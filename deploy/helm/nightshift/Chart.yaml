apiVersion: v2
name: nightshift
description: A Nightshift coordinator and its ephemeral workers
version: 0.8.0
appVersion: 0.8.0
