"""The fixes for stored data in an app's pod, whose image does not have Wingbeat. See `app_init.extend_to_children`."""

from ..guards import install_or_refuse
from .bucket_objects import FEATURE as OBJECTS
from .bucket_objects import NEEDS as OBJECT_NEEDS
from .bucket_objects import install as install_objects
from .bucket_proxy import install_in_pod as install_bucket_proxy
from .folder_uploads import FEATURE as UPLOADS
from .folder_uploads import NEEDS as UPLOAD_NEEDS
from .folder_uploads import install as install_uploads


def install() -> None:
    install_bucket_proxy()
    install_or_refuse(OBJECTS, OBJECT_NEEDS, install_objects)
    install_or_refuse(UPLOADS, UPLOAD_NEEDS, install_uploads)
