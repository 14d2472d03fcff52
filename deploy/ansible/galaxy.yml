namespace: quorate
name: gateway
version: 0.16.0
readme: README.md
authors: [The Quorate authors]
description: Makes, grows and upgrades a cluster of API gateways, and keeps its resources, keys and operators as they are declared.
license: [Apache-2.0]
tags: [networking, api, gateway]
